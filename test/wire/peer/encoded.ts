import type { EncodedFrame } from '../../../src/wire/peer/frames.ts'

/** Joins the parts of a frame, as the receiver sees it. */
export const wholeOf = ({ parts }: EncodedFrame): Buffer => Buffer.concat(parts)
