/** long/qemu/kvm-shortcuts in the Intel test bed. */
process.env['FALCON_KVM'] = 'intel';

await import('../qemu/kvm-shortcuts.test.js');
