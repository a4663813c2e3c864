/*
 * A Multiboot kernel that fills FILL_MIB of memory with pseudo-random words, and halts.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
        .set    FIRST, 0x1000000
        .set    END, FIRST + (FILL_MIB << 20)
        .code32
        .text
        .long   0x1badb002, 0, -0x1badb002
        .globl  _start
_start: movl    $FIRST, %ebx
fill:   imull   $1664525, %eax
        addl    $1013904223, %eax
        movl    %eax, (%ebx)
        addl    $4, %ebx
        cmpl    $END, %ebx
        jne     fill
rest:   hlt
        jmp     rest
