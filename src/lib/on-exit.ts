/** For `using`, where the resource has no disposer of its own. */

export function onExit(release: () => unknown): Disposable {
  return { [Symbol.dispose]: () => void release() };
}

export function onExitAsync(release: () => unknown): AsyncDisposable {
  return { [Symbol.asyncDispose]: async () => void (await release()) };
}
