/** What a daemon writes to the standard input of its process for snapshots (src/cli/snapshot-worker.ts). */
export interface SnapshotPeer {
  readonly name: string;
  readonly paths: readonly { readonly from: string | null; readonly to: string; readonly port: number }[];
}

export type SnapshotWork =
  /** Exchanges the index with these members, and fetches the missing points. */
  | { readonly peers: readonly SnapshotPeer[]; readonly isServer: boolean }
  /** Serves the connection on descriptor 3, of which these bytes (base64) have been read. */
  | { readonly head: string };

export type SnapshotTask = SnapshotWork & {
  readonly repository: string;
  readonly cluster: string;
  /** In base64. */
  readonly secrets: readonly string[];
};
