/** The callbacks through which an operation reports to its caller. Operations never write to a terminal. */

export interface Output {
  /** A step is complete. The CLI prints it on standard output. */
  readonly out: (line: string) => void;
  /** Progress or a warning. The CLI prints it on standard error. */
  readonly say: (line: string) => void;
}
