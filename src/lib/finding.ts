/** One result of `falcon doctor`, or of a command's rehearsal. */
export interface Finding {
  readonly what: string;
  /** `bad`: a replica cannot run, or cannot protect the VM. `warning`: it can, with a drawback. */
  readonly state: 'good' | 'warning' | 'bad';
  readonly found: string;
  /** Empty: there is nothing to do. */
  readonly remedy: string;
}
