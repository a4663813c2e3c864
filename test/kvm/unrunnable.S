/*
 * A Multiboot kernel that makes KVM give up. It sets the byte at 0x200000 to 1 and waits until the test changes
 * it. Then it jumps to an address without memory, from which KVM cannot fetch instructions.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
        .code32
        .text
        .long   0x1badb002, 0, -0x1badb002
        .globl  _start
_start: movb    $1, 0x200000
wait:   cmpb    $1, 0x200000
        je      wait
        movl    $0xd0000000, %eax
        jmp     *%eax
