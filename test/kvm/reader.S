/*
 * A Multiboot kernel that writes once to each of 4096 pages, and then reads them for ever. It counts its rounds at 0x200000.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
        .set    FIRST, 0x1000000
        .set    END, 0x2000000
        .code32
        .text
        .long   0x1badb002, 0, -0x1badb002
        .globl  _start
_start: movl    $FIRST, %ebx
fill:   movl    %ebx, (%ebx)
        addl    $4096, %ebx
        cmpl    $END, %ebx
        jne     fill
round:  movl    $FIRST, %ebx
read:   movl    (%ebx), %eax
        addl    $4096, %ebx
        cmpl    $END, %ebx
        jne     read
        incl    0x200000
        jmp     round
