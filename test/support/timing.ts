/** Time limits for tests that share the machine with other work. */
import { defaultTiming, type TimingConfig } from '../../src/api/config/config.js';

/** `timeouts.silentMemberMs`, for tests that wait for it or beyond it. */
export const silentMemberMs = 5000;

/**
 * For tests that expect the primary to stay. With the defaults, a scheduling delay of 60 ms rightly starts an
 * election. These timeouts cannot be infinite, because the tests also wait for elections.
 */
export const steadyTiming: TimingConfig = {
  ...defaultTiming,
  leaseMs: 500,
  electionTimeoutMinMs: 1500,
  electionTimeoutMaxMs: 2000,
  stallMs: 10_000,
};
