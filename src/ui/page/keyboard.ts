/**
 * The console and the display take every key, Tab too. So Tab stops at their frame, Enter goes in, and Ctrl-] leaves, as it
 * leaves `falcon console`.
 */

export function frameKeyboard(area: HTMLElement): void {
  let isLeaving = false;
  const onDown = (event: KeyboardEvent): void => {
    if (event.target === area && event.key === 'Enter') {
      event.preventDefault();
      area.querySelector<HTMLElement>('textarea, canvas')?.focus();
    }
    if (!event.ctrlKey || (event.key !== ']' && event.code !== 'BracketRight')) return;
    event.stopPropagation();
    event.preventDefault();
    isLeaving = true;
  };
  // The guest has seen Ctrl go down, and must see it come up.
  const onUp = ({ ctrlKey }: KeyboardEvent): void => {
    if (!isLeaving || ctrlKey) return;
    isLeaving = false;
    setTimeout(() => area.focus());
  };
  area.addEventListener('keydown', onDown, { capture: true });
  area.addEventListener('keyup', onUp, { capture: true });
}
