/** JSON from files and sockets. */
import { bounds } from './bounds.js';

/**
 * `JSON.parse` for input of bounded size. It refuses deep nesting, which would overflow the stack of whatever walks the
 * value later. Errors: SyntaxError.
 */
export function parseJson(text: string): unknown {
  let depth = 0;
  let inString = false;
  for (let at = 0; at < text.length; at++) {
    const char = text[at];
    if (inString) {
      if (char === '\\') at++;
      else if (char === '"') inString = false;
    } else if (char === '"') inString = true;
    else if (char === ']' || char === '}') depth--;
    else if ((char === '[' || char === '{') && ++depth > bounds.jsonDepthMax)
      throw new SyntaxError(`nested more than ${bounds.jsonDepthMax} levels deep at position ${at}`);
  }
  return JSON.parse(text);
}
