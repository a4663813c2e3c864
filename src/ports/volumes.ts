/** The volumes that a replica writes to, as its readiness needs them. */

export type VolumeState = 'ok' | 'full' | 'failed';

/** Each call proves one small request, and settles only when that has ended: a volume that hangs does not answer. */
export interface VolumeProbes {
  /** Of the node's directory and its log. */
  log(): Promise<VolumeState>;
  images(): Promise<VolumeState>;
}
