/** long/qemu/kvm-synic in the Intel test bed. */
process.env['FALCON_KVM'] = 'intel';

await import('../qemu/kvm-synic.test.js');
