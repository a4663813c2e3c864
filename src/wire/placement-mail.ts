/** What a member reports of its host for leader placement: the tag, the priority and the load, a byte each. */
import { mailTags } from './engine-mail.js';

export interface HostOffer {
  /** 0 to 255; the higher is preferred. */
  readonly priority: number;
  /** CPU use of the host by everything but this replica, 0 to 100; null: not measured. */
  readonly loadPercent: number | null;
}

const unmeasured = 255;

export function encodeOffer({ priority, loadPercent }: HostOffer): Uint8Array {
  return Uint8Array.of(mailTags.placement, priority, loadPercent ?? unmeasured);
}

/** null: malformed. Later versions may append bytes. */
export function decodeOffer([tag, priority, load]: Uint8Array): HostOffer | null {
  if (tag !== mailTags.placement || priority === undefined || load === undefined) return null;
  if (load > 100 && load !== unmeasured) return null;
  return { priority, loadPercent: load === unmeasured ? null : load };
}
