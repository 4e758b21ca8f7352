import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { write } from '../command.ts'
import { rejectSyntax } from '../shared/errors.ts'
import { absoluteMs, expiryUnits, parseExpiry, readAbsoluteMs } from '../shared/expiry.ts'
import { integerBytes } from '../shared/integer.ts'
import { done, notDone } from '../shared/replies.ts'
import { checkNamespace, degreesText, readPosition } from './arguments.ts'

/** The entry always stores an expiry as PXAT. Saving an object without an expiry removes its previous one. */
export const geoSave = write({
  name: 'GEO.SAVE',
  summary: 'Saves the exact position of a geo object; NX keeps an existing one',
  usage:
    'namespace id latitude longitude [EX seconds | PX milliseconds | EXAT seconds | PXAT milliseconds] [NX]',
  arity: { min: 4, max: 7 },
  keys: 'second',
  check(args) {
    checkNamespace(args[0]!)
    readPosition(args[2]!, args[3]!)
    readExpiry(args)
  },
  prepare(args, context) {
    const { latitude, longitude } = readPosition(args[2]!, args[3]!)
    // The entry stores the shortest form that round-trips, so every replica parses the same number.
    const objectArgs = [
      args[0]!,
      args[1]!,
      fromLatin1(degreesText(latitude)),
      fromLatin1(degreesText(longitude)),
    ]
    const expiry = readExpiry(args)
    if (expiry !== null)
      objectArgs.push(
        fromLatin1('PXAT'),
        integerBytes(absoluteMs('geo.save', expiry.amount, expiry.unit, context)),
      )
    return hasNx(args) ? [...objectArgs, args.at(-1)!] : objectArgs
  },
  run(keyspace, args) {
    const [namespace, id, latitude, longitude, unit, expiry] = args as [
      Bytes,
      Bytes,
      Bytes,
      Bytes,
      Bytes?,
      Bytes?,
    ]
    if (hasNx(args) && keyspace.geoObjects.get(toLatin1(namespace), toLatin1(id)) !== undefined)
      return notDone
    assert(expiry === undefined || toLatin1(unit!) === 'PXAT', 'an entry with a relative expiry')
    const expiresAtMs = expiry === undefined ? null : readAbsoluteMs(expiry)
    keyspace.geoObjects.save(
      toLatin1(namespace),
      toLatin1(id),
      readPosition(latitude, longitude),
      expiresAtMs,
    )
    return done
  },
})

const hasNx = (args: readonly Bytes[]) =>
  args.length % 2 === 1 && toLatin1(args.at(-1)!).toUpperCase() === 'NX'

/** Throws SYNTAX, NOT_INTEGER, INVALID_EXPIRE. */
function readExpiry(args: readonly Bytes[]) {
  const count = args.length - (hasNx(args) ? 1 : 0)
  if (count === 4) return null
  const name = toLatin1(args[4]!).toUpperCase()
  const unit = Object.hasOwn(expiryUnits, name) ? expiryUnits[name] : undefined
  if (unit === undefined || count !== 6)
    rejectSyntax('the options are NX, and one of EX, PX, EXAT and PXAT with a time')
  return { unit: unit!, amount: parseExpiry('geo.save', args[5]!) }
}
