/*
 * A Multiboot kernel that fills 768 MiB with pseudo-random words. Then it halts, or, with WRITES, changes one word in each
 * page of the first 128 MiB for ever. That is more than the stream's cache holds, so the pages travel whole.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
        .set    FIRST, 0x1000000
        .set    WRITTEN_END, FIRST + (128 << 20)
        .set    END, FIRST + (768 << 20)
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
.if WRITES
round:  movl    $FIRST, %ebx
write:  incl    (%ebx)
        addl    $4096, %ebx
        cmpl    $WRITTEN_END, %ebx
        jne     write
        jmp     round
.endif
rest:   hlt
        jmp     rest
