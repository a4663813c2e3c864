/** Text from outside, made safe for one line of a terminal or a log. */

/** Line breaks and escape sequences become spaces. */
export function oneLine(text: string): string {
  return text.replaceAll(/\p{Cc}+/gu, ' ');
}
