/** The CD-ROM drive and the hot-plugged devices of a simulated guest, and what its host has stored about them. */
import type { ClusterRecord } from '../../src/guest/record.js';
import { awaitsHotPlug, followsOrder } from '../../src/guest/shape.js';
import { FalconError } from '../../src/lib/errors.js';
import type { DeviceState, DriveImage, GuestDevices } from '../../src/ports/guest.js';

export const driveName = 'cdrom0';

export interface HostMachine {
  /** The id of the shape in its configuration, and of the one that its daemon has started with. */
  configured: string;
  running: string;
  /** The drive's image in its configuration. */
  image: string | null;
  /** Its daemon has decided to restart. */
  restarts: boolean;
  /** No image has been copied to it. */
  lacksImages: boolean;
  lacksRoom: boolean;
}

export function firstMachine(): HostMachine {
  const faults = { lacksImages: false, lacksRoom: false };
  return { configured: 'shape', running: 'shape', image: null, restarts: false, ...faults };
}

/** What a daemon does to its configuration before it stores a record. */
export function followRecord(host: HostMachine, known: ClusterRecord | undefined, next: ClusterRecord): void {
  const { media, shape } = next;
  host.image = media?.drives[0]?.image ?? null;
  if (shape === undefined || awaitsHotPlug(shape, host.configured)) return;
  if (followsOrder(known?.shape, shape, host.configured))
    Object.assign(host, { configured: shape.current.id, restarts: true });
}

export interface DeviceWorld {
  readonly machine: HostMachine;
  isHotPlugged(): boolean;
}

export class SimDevices implements GuestDevices {
  private readonly world: DeviceWorld;
  private readonly later: (work: () => void) => Promise<void>;
  private next: DeviceState;
  /** `shape`: the id of the one whose devices the guest sees. */
  private run: { readonly state: DeviceState; readonly shape: string } | null = null;

  constructor(world: DeviceWorld, later: (work: () => void) => Promise<void>) {
    this.world = world;
    this.later = later;
    this.next = { drives: [{ name: driveName, image: world.machine.image }], rescue: null, unplugged: [] };
  }

  get state(): DeviceState {
    return this.run?.state ?? this.next;
  }

  get shape(): string {
    return this.run?.shape ?? this.world.machine.running;
  }

  /** All that the guest sees of its machine. */
  get description(): string {
    const { drives, rescue } = this.state;
    return JSON.stringify([this.shape, drives[0]?.image, rescue]);
  }

  start(): void {
    this.run = { state: this.next, shape: this.world.machine.running };
  }

  end(): void {
    this.run = null;
  }

  /** At an adoption. Returns whether the guest fits its daemon. */
  extend(): boolean {
    const { run, world } = this;
    if (run === null || run.shape === world.machine.running) return true;
    if (world.isHotPlugged()) this.run = { ...run, state: { ...run.state, unplugged: ['nic1'] } };
    return world.isHotPlugged();
  }

  setRescue(rescue: string | null): void {
    if (rescue !== this.next.rescue) this.next = { ...this.next, rescue };
  }

  verifyImage(image: string): Promise<void> {
    const { lacksImages } = this.world.machine;
    return lacksImages ? Promise.reject(new FalconError('MEDIA_INVALID', image)) : Promise.resolve();
  }

  changeMedium(drive: DriveImage): Promise<void> {
    return this.later(() => {
      this.next = { ...this.next, drives: [drive] };
      this.run &&= { ...this.run, state: { ...this.run.state, drives: [drive] } };
    });
  }

  plug(): Promise<void> {
    return this.later(() => {
      this.run &&= { state: { ...this.run.state, unplugged: [] }, shape: this.world.machine.running };
    });
  }
}
