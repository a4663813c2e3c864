/*
 * A guest for tiny.ts that takes the messages of a Hyper-V synthetic timer, as Windows does. The message page and the event
 * page are QEMU's own memory, laid over the guest's.
 *
 * Page 16 counts the messages, and page 17 what was wrong. While the byte at 0x9000 is set, a message stays in its slot and
 * page 18 counts.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
        .set    VECTOR, 0x40
        .set    SINT, 2
        .set    TIMER_EXPIRED, 0x80000010
        .set    PERIOD_100NS, 100000

        /* In the segment at page 16. */
        .set    MESSAGES, 0x0000
        .set    LAST_EXPIRY, 0x0008
        .set    WRONG, 0x1000
        .set    HELD, 0x2000
        .set    MESSAGE_PAGE, 0x4000
        .set    EVENT_PAGE, 0x5000
        .set    SLOT, MESSAGE_PAGE + 256 * SINT
        .set    EXPIRY, SLOT + 24

        .macro  msr index, value
        movl    $\index, %ecx
        movl    $\value, %eax
        xorl    %edx, %edx
        wrmsr
        .endm

        .code16
        .text
        .globl  _start
_start: cli
        xorw    %ax, %ax
        movw    %ax, %es
        movw    %ax, %ss
        movw    $0x8000, %sp
        movw    $0x1000, %ax
        movw    %ax, %ds
        movw    $handler, %es:(4 * VECTOR)
        movw    $0xf000, %es:(4 * VECTOR + 2)
        movb    $0xff, %al
        outb    %al, $0x21                              /* mask the PIC */
        msr     0x1b, 0xfee00d00                        /* x2APIC mode */
        msr     0x80f, 0x1ff                            /* enable the APIC */
        msr     0x40000083, 0x10000+MESSAGE_PAGE+1      /* SIMP */
        msr     0x40000082, 0x10000+EVENT_PAGE+1        /* SIEFP */
        msr     0x40000090+SINT, VECTOR
        msr     0x40000080, 1                           /* SCONTROL */
        msr     0x400000b1, PERIOD_100NS                /* STIMER0_COUNT */
        msr     0x400000b0, (SINT<<16)+3                /* STIMER0_CONFIG: periodic, enabled */

wait:   cli
        cmpl    $0, SLOT
        jne     hold
        sti
        hlt
        jmp     wait

hold:   sti
        cmpb    $0, %es:0x9000
        je      check
        incl    HELD
        jmp     hold

check:  cmpl    $TIMER_EXPIRED, SLOT
        jne     wrong
        movl    MESSAGES, %eax
        cmpl    %eax, EVENT_PAGE
        jne     wrong
        movl    LAST_EXPIRY, %eax
        movl    LAST_EXPIRY + 4, %edx
        subl    EXPIRY, %eax
        sbbl    EXPIRY + 4, %edx
        jc      take
wrong:  incl    WRONG
take:   movl    EXPIRY, %eax
        movl    %eax, LAST_EXPIRY
        movl    EXPIRY + 4, %eax
        movl    %eax, LAST_EXPIRY + 4
        incl    EVENT_PAGE
        incl    MESSAGES
        movl    $0, SLOT
        msr     0x40000084, 0                           /* EOM */
        jmp     wait

handler:
        pushal
        msr     0x80b, 0                                /* EOI */
        popal
        iret

        .org    0xfff0
        ljmp    $0xf000, $_start
        .org    0x10000
