/* The guest's Multiboot header, its entry and its only interrupt handler. */
        .globl  _start, on_timer, apic, memory
        .set    apic, 0xfee00000
        .set    memory, 128 << 20
        .set    END_OF_INTERRUPT, apic + 0xb0

        .section .init, "ax"
        .long   0x1badb002, 0, -0x1badb002
_start: movl    $0x80000, %esp
        lgdt    table
        ljmp    $8, $main
on_timer:
        movl    $0, END_OF_INTERRUPT
        iret

        .data
flat:   .quad   0, 0x00cf9b000000ffff, 0x00cf93000000ffff
table:  .word   table - flat - 1
        .long   flat

        .section .note.GNU-stack, ""
