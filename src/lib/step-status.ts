/** How far a long step is. */

export interface Reading {
  readonly step: string;
  readonly bytes: number;
  /** Absent: the end is not known. */
  readonly ofBytes?: number | undefined;
}

export type StepStatus = string | Reading;

export interface Meter {
  /** From 0 to 1; null: it is not known. */
  readonly fraction: number | null;
  readonly text: string;
}

export interface ProgressOutput {
  /** Progress or a warning. The CLI prints it on standard error. */
  readonly say: (line: string) => void;
  /** Replaces the progress that a terminal shows; null removes it, and so does each line. Absent: there is no terminal. */
  readonly meter?: ((meter: Meter | null) => void) | undefined;
}
