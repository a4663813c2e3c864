/** Every route of the HTTP API. */
import * as z from 'zod';

import { bounds } from '../lib/bounds.js';
import { FalconError } from '../lib/errors.js';
import { version } from '../lib/formats.js';
import { listIsoImages } from './iso-images.js';
import { route, type Route } from './route.js';
import * as schemas from './schemas.js';

const nothing = z.strictObject({});

const actionSummaries: Readonly<Record<schemas.ActionName, string>> = {
  start: 'Start all replicas, and power the VM on',
  shutdown: 'Shut the guest down, and stop all replicas',
  reboot: 'Shut the guest down, and boot it again',
  backup: 'Run the scheduled backup now',
  snapshot: "Store the VM's disks as a named point",
  revert: 'Shut the guest down, make its disks equal to a point, and boot it',
  insert: 'Insert an ISO image into a CD-ROM drive',
  eject: "Eject a CD-ROM drive's image",
};

const actionRoutes = schemas.actionNames.map((name) =>
  route(
    {
      id: `${name}Vm`,
      method: 'POST',
      path: `/vms/{vm}/${name}`,
      summary: `${actionSummaries[name]}; returns at once, and the VM's action tells the outcome`,
      input: schemas.actionInputs[name],
      result: schemas.action,
    },
    async ({ backend, vm, input }) => {
      if ('iso' in input && !(await listIsoImages(backend.isoDirectories)).includes(String(input.iso)))
        throw new FalconError('REQUEST_INVALID', 'must be one of the listed images', { path: 'iso' });
      return vm().begin(name, input);
    },
  ),
);

export const routes: readonly Route[] = [
  route(
    {
      id: 'listVms',
      method: 'GET',
      path: '/vms',
      summary: 'List the VMs with their protection and hosts',
      input: nothing,
      result: schemas.overview,
    },
    ({ backend }) => ({
      version,
      writable: backend.writable,
      vms: [...backend.vms().values()].map((vm) => vm.view()),
    }),
  ),
  route(
    {
      id: 'getVm',
      method: 'GET',
      path: '/vms/{vm}',
      summary: 'Get the protection and hosts of one VM',
      input: nothing,
      result: schemas.vm,
    },
    ({ vm }) => vm().view(),
  ),
  route(
    {
      id: 'getEvents',
      method: 'GET',
      path: '/vms/{vm}/events',
      summary: 'Get the newest events of all replicas',
      input: nothing,
      result: schemas.timeline,
    },
    ({ vm }) => vm().timeline(),
  ),
  route(
    {
      id: 'getPoints',
      method: 'GET',
      path: '/vms/{vm}/points',
      summary: "List the VM's snapshots and backup points",
      input: nothing,
      result: schemas.backupPoints,
    },
    ({ vm }) => vm().points(),
  ),
  route(
    {
      id: 'getLatency',
      method: 'GET',
      path: '/vms/{vm}/latency',
      summary: 'Get the output hold and checkpoint pause of the last minutes',
      input: nothing,
      result: schemas.latency,
    },
    ({ vm }) => vm().latency(),
  ),
  route(
    {
      id: 'getUsage',
      method: 'GET',
      path: '/vms/{vm}/usage',
      summary: "Get the guest's use of CPU, disks and network in the last minutes",
      input: nothing,
      result: schemas.usage,
    },
    ({ vm }) => vm().usage(),
  ),
  route(
    {
      id: 'listImages',
      method: 'GET',
      path: '/images',
      summary: 'List the ISO images that can be inserted',
      input: nothing,
      result: schemas.isoImages,
    },
    async ({ backend: { isoDirectories } }) => ({
      directories: isoDirectories,
      images: await listIsoImages(isoDirectories),
    }),
  ),
  route(
    {
      id: 'transferLeader',
      method: 'POST',
      path: '/vms/{vm}/transfer-leader',
      summary: 'Make another replica the primary',
      input: schemas.transferRequest,
      result: schemas.transferResult,
    },
    ({ vm, input }) => vm().transferLeader(input.to),
  ),
  route(
    {
      id: 'readConsole',
      method: 'GET',
      path: '/vms/{vm}/console',
      summary: 'Read the serial console; waits up to a second if there is no new output',
      input: schemas.consoleQuery,
      result: schemas.consoleOutput,
    },
    ({ vm, input }) => vm().console.read(input.from, AbortSignal.timeout(bounds.uiPollMs)),
  ),
  route(
    {
      id: 'writeConsole',
      method: 'POST',
      path: '/vms/{vm}/console',
      summary: 'Type into the serial console; input is dropped while no guest is attached',
      input: schemas.consoleInput,
      result: z.object({}),
    },
    async ({ vm, input }) => {
      await vm().console.write(Buffer.from(input.data, 'base64'));
      return {};
    },
  ),
  ...actionRoutes,
];
