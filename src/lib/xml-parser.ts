/** Parses foreign XML, and stops at the first element beyond a limit. xmldom's time grows with the square of the depth. */
import { type Document, DOMParser, type DOMParserOptions, ParseError } from '@xmldom/xmldom';

import { bounds } from './bounds.js';

interface TreeBuilder {
  startElement(...args: unknown[]): void;
  endElement(...args: unknown[]): void;
}

/** xmldom has no limits and no public hook for them. A separate scan could disagree with it about where a tag is. */
const DefaultBuilder = (new DOMParser() as unknown as { domHandler: new () => TreeBuilder }).domHandler;

/** The parser passes a ParseError on unchanged. */
export class XmlLimitError extends ParseError {}

/** Errors: XmlLimitError, ParseError, and what `options.onError` throws. */
export function parseBoundedXml(text: string, maxDepth: number, options: DOMParserOptions): Document {
  let [depth, elements] = [0, 0];
  class BoundedBuilder extends DefaultBuilder {
    override startElement(...args: unknown[]): void {
      if (++depth > maxDepth) throw new XmlLimitError(`it has more than ${maxDepth} nested levels`);
      if (++elements > bounds.xmlElementsMax)
        throw new XmlLimitError(`it has more than ${bounds.xmlElementsMax} elements`);
      super.startElement(...args);
    }

    override endElement(...args: unknown[]): void {
      depth--;
      super.endElement(...args);
    }
  }
  return new DOMParser({ ...options, domHandler: BoundedBuilder }).parseFromString(text, 'text/xml');
}
