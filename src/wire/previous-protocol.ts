/**
 * Every difference between the previous protocol and the present one. Each function takes the cluster's protocol, which is in the
 * cluster record. The release that drops the previous protocol deletes these functions, and the branches of their callers.
 */

/** Whether the servers take part in a scrub. */
export function hasScrub(protocol: number): boolean {
  return protocol >= 15;
}
