/** Text from outside, made safe for one line of a terminal or a log. */

/** Line breaks and escape sequences become spaces. */
export function oneLine(text: string): string {
  return text.replaceAll(/\p{Cc}+/gu, ' ');
}

/** Control characters but for tabs and line feeds become escapes, which mean the same inside a JSON string. */
export function escapeControls(text: string): string {
  return text.replaceAll(
    /[^\P{Cc}\t\n]/gu,
    (control) => `\\u${control.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}
