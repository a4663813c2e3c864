/** A node's RDMA settings as the native fabric takes them, for the daemon and for `falcon doctor`. */
import type { NativeVerbsOptions } from './native.js';

type QueueSetting = 'timeout' | 'retry' | 'rnrRetry' | 'minRnrTimer' | 'sendQueue' | 'inlineBytes';

interface VerbsSettings extends Pick<NativeVerbsOptions, QueueSetting> {
  readonly followAddress?: boolean | undefined;
  readonly trafficClass?: number | undefined;
  readonly serviceLevel?: number | undefined;
  readonly pkey?: string | undefined;
}

interface NodeSettings {
  readonly address: string;
  readonly rdma: { readonly device: string | null; readonly port: number; readonly gidIndex: number | null };
}

export function verbsOptions(
  { followAddress = false, ...verbs }: VerbsSettings,
  { address, rdma }: NodeSettings,
  { waitsForDevice }: { readonly waitsForDevice: boolean },
): NativeVerbsOptions {
  return {
    ...verbs,
    trafficClass: verbs.trafficClass ?? 0,
    serviceLevel: verbs.serviceLevel ?? 0,
    pkey: Number(verbs.pkey ?? 0),
    device: rdma.device ?? '',
    port: rdma.port,
    gidIndex: rdma.gidIndex ?? -1,
    address: followAddress ? address : '',
    waitsForDevice,
  };
}
