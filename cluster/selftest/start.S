/* The Multiboot header, the entries of the vCPUs, and handlers that count interrupts. */
        .globl  _start, apic, memory, start_page, trampoline, trampoline_end, on_nmi
        .set    apic, 0xfee00000
        .set    memory, 8 << 20
        .set    start_page, 0x8000
        .set    APIC_ID, apic + 0x20
        .set    END_OF_INTERRUPT, apic + 0xb0
        .set    CR0_PROTECTED_WITH_CACHES, 0x11
        .set    MULTIBOOT_UPPER_KIB, 8
        .set    CR4_SSE, 0x200
        /* The stack of vCPU n is block n + 1 of 64 KiB. */
        .set    STACK_BITS, 16

        .section .init, "ax"
        .long   0x1badb002, 0, -0x1badb002
_start: movl    MULTIBOOT_UPPER_KIB(%ebx), %eax
        movl    %eax, upper_kib
        lgdt    table
        ljmp    $8, $protected

        /* The other vCPUs begin in a copy of this at start_page. */
        .code16
trampoline:
        lgdtl   %cs:table - trampoline
        movl    $CR0_PROTECTED_WITH_CACHES, %eax
        movl    %eax, %cr0
        ljmpl   $8, $protected
table:  .word   3 * 8 - 1
        .long   flat
trampoline_end:

        .code32
protected:
        movl    $16, %eax
        movl    %eax, %ds
        movl    %eax, %es
        movl    %eax, %ss
        movl    $CR4_SSE, %eax
        movl    %eax, %cr4
        movl    APIC_ID, %eax
        shrl    $24, %eax
        leal    2(%eax), %esp
        shll    $STACK_BITS, %esp
        pushl   %eax
        call    RunCpu

        .macro  handler name, counts
        .globl  \name
\name:  pushl   %eax
        movl    %esp, %eax
        shrl    $STACK_BITS, %eax
        incl    \counts - 4(, %eax, 4)
        popl    %eax
        movl    $0, END_OF_INTERRUPT
        iret
        .endm

        handler on_timer, timer_interrupts
        handler on_ipi, ipis
        handler on_disk, disk_interrupts
        handler on_nic, nic_interrupts
on_nmi: iret

        .data
flat:   .quad   0, 0x00cf9b000000ffff, 0x00cf93000000ffff

        .section .note.GNU-stack, ""
