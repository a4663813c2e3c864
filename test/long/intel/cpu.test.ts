/** kvm/cpu in the Intel test bed. */
process.env['FALCON_KVM'] = 'intel';

await import('../../kvm/cpu.test.js');
