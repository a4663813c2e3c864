/** Time passes as usual in this process, and can also be moved forward. Timers do not notice that. */
let [wallMs, monotonicMs] = [0, 0];

export function installClock(): void {
  const [wall, monotonic] = [Date.now, performance.now.bind(performance)];
  Date.now = () => wall() + wallMs;
  globalThis.Date = new Proxy(Date, {
    construct: (real, given) => Reflect.construct(real, given.length === 0 ? [Date.now()] : given) as Date,
  });
  performance.now = () => monotonic() + monotonicMs;
}

export function setDate(at: number): void {
  wallMs += at - Date.now();
}

export function passTime(ms: number): void {
  monotonicMs += ms;
}
