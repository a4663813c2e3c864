// What a checkpoint asks of KVM depends neither on the guest's memory nor on its idle vCPUs.
import t from 'tap';

import { temporaryDirectory } from '../../support/directory.js';
import { SLOW } from '../../support/kvm.js';
import { KVM_GET_DIRTY_LOG } from '../../kvm/ioctls.js';
import { measureSizes, timeoutMs } from '../../kvm/run-size.js';

t.setTimeout(2 * timeoutMs);

const machines = [{ gibibytes: 512, cpus: 8 }];
const [report] = await measureSizes(temporaryDirectory(t), { machines, checkpoints: 1 }, SLOW);
const { pages, ioctls } = report!;
t.same(pages, [16, 17, 18, 19, 20, 21, 22, 23], 'it has the pages that were written');
t.same(Object.keys(ioctls.vcpus), ['0'], 'only the vCPU that has run is asked');
t.ok(ioctls.vm.length > 0, `${ioctls.vm.length} ioctls on the VM`);
t.notOk(ioctls.vm.includes(KVM_GET_DIRTY_LOG), 'and none copies a bitmap of all memory');
