/** long/hosts/kvm-cpu in the Intel test bed. */
process.env['FALCON_KVM'] = 'intel';

await import('../hosts/kvm-cpu.test.js');
