import { type Bytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import { rejectFloat, rejectOptions } from './errors.ts'
import { addLongDoubles, type LongDouble, longDoubleText, parseLongDouble } from './long-double.ts'

/** Throws NOT_FLOAT. */
export function readFloat(text: Bytes): LongDouble | 'infinite' {
  return parseLongDouble(text) ?? rejectFloat(text)
}

/**
 * The addition of INCRBYFLOAT and HINCRBYFLOAT. It calls `reject` if the stored value is not a number. Throws
 * NOT_FLOAT, SYNTAX.
 */
export function addFloat(text: Bytes | undefined, increment: Bytes, reject: (text: Bytes) => never): Bytes {
  const old = text === undefined ? { mantissa: 0n, exponent: 0 } : (parseLongDouble(text) ?? reject(text))
  const by = readFloat(increment)
  if (old === 'infinite' || by === 'infinite') rejectOptions('increment would produce NaN or Infinity')
  return fromLatin1(longDoubleText(addLongDoubles(old, by)))
}
