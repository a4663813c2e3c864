/*
 * A guest instead of a BIOS, whose two vCPUs do what test/kvm/smp-guest.ts orders. Each has a mailbox at %bp: the number of
 * a routine, which it clears when it begins, and an argument. It runs in real mode, with x2APICs.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
        .set    MAILBOXES, 0x9000       /* 16 bytes each */
        .set    STARTS, 0xa000          /* counters */
        .set    TICKS, 0xa004
        .set    IPIS, 0xa008
        .set    SMIS, 0xa00c
        .set    ROUNDS, 0xa010
        .set    SWEEPS, 0xa014
        .set    STAY_IN_SMM, 0xa018
        .set    ROM, 0xf0000000         /* as a far pointer */

        .set    TPR, 0x808
        .set    EOI, 0x80b
        .set    SPURIOUS, 0x80f
        .set    ICR, 0x830
        .set    TIMER, 0x832
        .set    TIMER_COUNT, 0x838
        .set    TIMER_DIVIDE, 0x83e
        .set    SYNIC_CONTROL, 0x40000080
        .set    SYNIC_MESSAGES, 0x40000083

        .macro  set_msr number, low, high=$0
        movl    $\number, %ecx
        movl    \low, %eax
        movl    \high, %edx
        wrmsr
        .endm

        .macro  set_pci address, byte
        movl    $0x80000000 + (\address & ~3), %eax
        movw    $0xcf8, %dx
        outl    %eax, %dx
        movb    $\byte, %al
        movw    $0xcfc + (\address & 3), %dx
        outb    %al, %dx
        .endm

        /* Ends a routine that repeats until the next order. */
        .macro  repeat label, counter=ROUNDS
        incl    \counter
        cmpw    $0, (%bp)
        je      \label
        ret
        .endm

        .macro  await_change counter
1:      pause
        cmpl    \counter, %ebx
        je      1b
        .endm

        .code16
        .text
        .globl  _start
/* The second vCPU begins here too, with the vector 0xf0. */
_start: movl    $0x1b, %ecx
        rdmsr
        orw     $0xc00, %ax
        wrmsr
        movl    $0x802, %ecx
        rdmsr
        movl    %eax, %edi
        xorw    $1, %di                 /* the other vCPU's id */
        imulw   $16, %ax, %bp
        addw    $MAILBOXES, %bp
        imulw   $0x1000, %ax, %sp
        addw    $0x7000, %sp
        set_msr SPURIOUS, $0x1ff
        movl    $ROM + on_nmi, 2 * 4
        movl    $ROM + on_tick, 0x40 * 4
        movl    $ROM + on_ipi, 0x50 * 4
        movw    $0x3800, %ax            /* SMM's entry point gets a far jump */
        movw    %ax, %es
        movb    $0xea, %es:0
        movl    $ROM + on_smi, %es:1
        incl    STARTS

serve:  pause
        movw    (%bp), %bx
        addw    %bx, %bx
        jz      serve
        movl    4(%bp), %esi
        movw    $0, (%bp)
        call    *%cs:routines - 2(%bx)
        jmp     serve

routines:
        .word   nothing, send, halt, halt_cli, sweep, smis, stay_in_smm, restarts, remap, synic, copy_mmio

nothing:
        ret

send:   set_msr ICR, %esi, %edi
        ret

/* The argument is the task priority. */
halt:   set_msr TPR, %esi
        sti
        hlt
        jmp     take_interrupts

/* The argument is the timer's count. */
halt_cli:
        set_msr TIMER_DIVIDE, $0xb
        set_msr TIMER, $0x40
        set_msr TIMER_COUNT, %esi
        hlt
take_interrupts:
        set_msr TPR, $0
        sti
        nop
        cpuid
        cli
        ret

/* Writes the pages 64 to 127. */
sweep:  movw    $0x4000, %bx
1:      movw    %bx, %es
        incl    %es:0
        pause
        addw    $0x100, %bx
        jns     1b
        repeat  sweep, SWEEPS

/* The chipset sends each SMI to the first vCPU. */
smis:   set_pci 0xb5b, 2
2:      movl    SMIS, %ebx
        xorb    %al, %al
        outb    %al, $0xb2
        await_change SMIS
        repeat  2b

stay_in_smm:
        movl    %esi, STAY_IN_SMM
        ret

restarts:
        movl    STARTS, %ebx
        set_msr ICR, $0x4500, %edi
        set_msr ICR, $0x46f0, %edi
        await_change STARTS
        repeat  restarts

/* RAM at 0xc0000 comes and goes, which replaces the memory slot of all RAM below it. */
remap:  set_pci 0x72, 0x4a
2:      set_pci 0x5a, 0x33
        set_pci 0x5a, 0
        repeat  2b

/* A page at 8 MiB comes and goes, which splits the memory slot of the main RAM. */
synic:  set_msr SYNIC_CONTROL, $1
        set_msr SYNIC_MESSAGES, $0x800001
        set_msr SYNIC_MESSAGES, $0
        repeat  synic

/*
 * KVM emulates a copy from device memory, and logs each byte. The first page is written before it, so its entry is the
 * one that a full ring loses. The argument is the number of bytes.
 */
copy_mmio:
        lgdtl   %cs:gdt
        movl    %cr0, %eax
        incw    %ax
        movl    %eax, %cr0
        movw    $8, %bx
        movw    %bx, %fs
        decw    %ax
        movl    %eax, %cr0
        movw    $0x4000, %bx
        movw    %bx, %es
        incl    %es:0
        pushw   %di
        movw    %si, %cx
        xorw    %si, %si
        movw    $0x1000, %di
        rep movsb %fs:(%si), %es:(%di)
        popw    %di
        ret

        .balign 8
gdt:    .word   15                      /* the null descriptor holds the table's limit and address */
        .long   0xf0000 + gdt
        .word   0
        .quad   0xd00093000000ffff      /* data at 0xd0000000, where there is no memory */

on_smi: incl    SMIS
1:      pause
        cmpl    $0, STAY_IN_SMM
        jne     1b
        rsm

on_tick:
        incl    TICKS
        jmp     1f
on_ipi: incl    IPIS
1:      pushal
        set_msr EOI, $0
        popal
on_nmi: iret

        .org    0xfff0
        ljmp    $0xf000, $_start
        .org    0x10000
