/*
 * The boot sector. Bochs has put the kernel, the initramfs and the root file system into memory (see bochsrc), so this
 * only enters the kernel by the PVH protocol. The caller defines ENTRY and INITRD_BYTES, and writes the file "cmdline".
 */
        .set    MIB, 1 << 20
        .set    RAM, 1
        .set    PERSISTENT, 12

        .code16
        cli
        xor     %ax, %ax
        mov     %ax, %ds
        mov     $2, %al                 /* A20 */
        out     %al, $0x92
        lgdt    gdt
        mov     $0x11, %eax
        mov     %eax, %cr0
        ljmp    $8, $protected

        .code32
protected:
        mov     $16, %ax
        mov     %ax, %ds
        mov     %ax, %es
        mov     %ax, %ss
        mov     $start_info, %ebx
        mov     $ENTRY, %eax
        jmp     *%eax

gdt:    .word   23                      /* the null descriptor holds the table's limit and address */
        .long   gdt
        .word   0
        .quad   0xcf9a000000ffff        /* code */
        .quad   0xcf92000000ffff        /* data */

start_info:
        .long   0x336ec578, 1, 0, 1     /* magic, version, flags, number of modules */
        .long   initrd, 0
        .long   cmdline, 0
        .quad   0                       /* the kernel finds the ACPI tables itself */
        .long   map, 0
        .long   3, 0                    /* entries of the map */
initrd: .quad   256 * MIB, INITRD_BYTES, 0, 0
map:    .quad   0, 0x9f000, RAM
        .quad   MIB, 1503 * MIB, RAM
        .quad   1504 * MIB, 512 * MIB, PERSISTENT
cmdline:
        .incbin "cmdline"
        .byte   0

        .org    510
        .word   0xaa55
