/*
 * A guest instead of a BIOS: it reads the version register of its local APIC for ever. It counts its rounds
 * in page 16, and the wrong answers in page 17.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
        .code16
        .text
        .globl _start
_start: cli
        lgdtl %cs:gdt_place
        mov $1, %eax
        mov %eax, %cr0
        mov $8, %ax
        mov %ax, %ds
        mov $0xfee00030, %ebx
        mov $0x11000, %edi
        mov (%ebx), %edx
round:  .rept 8
        xor %eax, %eax
        cmp (%ebx), %edx
        setne %al
        add %eax, (%edi)
        .endr
        incl -0x1000(%edi)
        /* Some time without the big QEMU lock, so that the monitor gets it. */
        mov $2000, %cx
1:      loop 1b
        jmp round

        .balign 8
gdt:    .quad 0
        .quad 0x00cf93000000ffff
gdt_place:
        .word 15
        .long 0xffff0000 + gdt

        .org 0xfff0
        jmp _start
        .org 0x10000
