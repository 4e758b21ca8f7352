/** Commands on geo objects and geofences. */

import { featureLevels } from '../../../base/feature-levels.ts'
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { read, write } from '../command.ts'
import { rejectSyntax } from '../shared/errors.ts'
import { isWord } from '../shared/groups.ts'
import { integerBytes } from '../shared/integer.ts'
import { count, done, nil, notDone, ReplyBudget } from '../shared/replies.ts'
import { sumCounts } from '../shared/scatter.ts'
import { checkNamespace, positionText } from './arguments.ts'
import { catalogCommand, readFenceName, readFenceRequest } from './fence-request.ts'
import { fenceSet } from './fence-set.ts'
import { geoDrop } from './geo-drop.ts'
import { geoNearest } from './geo-nearest.ts'
import { geoSave } from './geo-save.ts'
import { geoWithin } from './geo-within.ts'

const geoGet = read({
  name: 'GEO.GET',
  summary:
    'Returns the latitude and longitude of a geo object, separated by a space; WITHEXPIRY appends its expiry time in Unix milliseconds if it has one',
  usage: 'namespace id [WITHEXPIRY]',
  arity: { min: 2, max: 3 },
  keys: 'second',
  check([namespace, , option]) {
    checkNamespace(namespace!)
    if (option !== undefined && !isWord(option, 'WITHEXPIRY')) rejectSyntax('the only option is WITHEXPIRY')
  },
  run(keyspace, [namespace, id, option]) {
    const text = objectText(keyspace, namespace!, id!, option !== undefined)
    return text === '' ? nil : { kind: 'value', value: fromLatin1(text) }
  },
})

/** The text of a missing object is empty. */
function objectText({ geoObjects }: Keyspace, namespace: Bytes, id: Bytes, hasExpiry: boolean): string {
  const object = geoObjects.get(toLatin1(namespace), toLatin1(id))
  if (object === undefined) return ''
  return (
    positionText(object.position) + (hasExpiry && object.expiresAtMs !== null ? ` ${object.expiresAtMs}` : '')
  )
}

/** With this condition, `import` avoids overwriting what a client has written. */
const geoMatch = write({
  name: 'GEO.MATCH',
  summary:
    'Lets the other commands of its entry be applied only if GEO.GET WITHEXPIRY returns this text, which is empty for a missing object',
  usage: 'namespace id text',
  keys: 'second',
  // Its reply reveals whether an object is at a position.
  rights: { kind: 'geo' },
  since: featureLevels.markedCopies,
  frees: true,
  check: ([namespace]) => checkNamespace(namespace!),
  run: (keyspace, [namespace, id, text]) =>
    objectText(keyspace, namespace!, id!, true) === toLatin1(text!) ? done : notDone,
})

function deleteObjects({ geoObjects }: Keyspace, [namespace, ...ids]: readonly Bytes[]): number {
  let deleted = 0
  for (const id of ids) if (geoObjects.delete(toLatin1(namespace!), toLatin1(id))) deleted++
  return deleted
}

const deletion = { usage: 'namespace id [id …]', keys: 'behind-first', frees: true } as const

export const geoDelete = write({
  ...deletion,
  name: 'GEO.DELETE',
  summary: 'Deletes geo objects and returns how many existed',
  gather: sumCounts,
  check: ([namespace]) => checkNamespace(namespace!),
  run: (keyspace, args) => count(deleteObjects(keyspace, args)),
})

/** One shard's part of a GEO.DELETE, once the shards have doubled (node/routing/inherited-parts.ts). */
export const geoDeletePart = write({
  ...deletion,
  name: 'GEO.DELETE.PART',
  summary: 'Deletes geo objects, and returns how many existed and how many were named',
  since: featureLevels.doubling,
  isInternal: true,
  isRouted: true,
  mayBeAtomic: false,
  run: (keyspace, args) => ({
    kind: 'value',
    value: fromLatin1(`${deleteObjects(keyspace, args)} ${args.length - 1}`),
  }),
})

const geoCount = read({
  name: 'GEO.COUNT',
  summary: 'Returns the number of geo objects in a namespace',
  usage: 'namespace',
  keys: 'every-shard',
  gather: sumCounts,
  check: ([namespace]) => checkNamespace(namespace!),
  run: (keyspace, [namespace]) => count(keyspace.geoObjects.count(toLatin1(namespace!))),
})

const geoList = read({
  name: 'GEO.LIST',
  summary:
    'Lists the namespaces with their numbers of geo objects; expired objects count until they are swept',
  usage: '',
  rights: { kind: 'names', of: 'geo' },
  keys: 'every-shard',
  run: keyspace => ({
    kind: 'list',
    items: keyspace.geoObjects
      .namespaces()
      .map(({ namespace, count }) => ({ key: fromLatin1(namespace), value: integerBytes(count) })),
  }),
  gather(parts) {
    const counts = new Map<string, number>()
    for (const { reply } of parts) {
      assert(reply.kind === 'list', `a ${reply.kind} among lists`)
      for (const { key, value } of reply.items) {
        const name = toLatin1(key!)
        counts.set(name, (counts.get(name) ?? 0) + Number(toLatin1(value!)))
      }
    }
    const budget = new ReplyBudget('ask for one namespace with GEO.COUNT')
    const items = [...counts]
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([name, count]) => ({ key: fromLatin1(name), value: integerBytes(count) }))
    for (const { key, value } of items) budget.spend(key, value)
    return { kind: 'list', items }
  },
})

export const geoFenceCreate = write({
  ...catalogCommand,
  name: 'GEO.FENCE.CREATE',
  summary:
    'Creates a geofence, which appends events to a stream when objects enter, leave or move within an area',
  usage:
    'namespace fence stream BOX latitude west latitude east | CIRCLE latitude longitude meters | POLYGON latitude longitude … [DETECT enter,exit,inside] [INITIAL] [SPREAD]',
  rights: ([namespace, , stream]) => ({ kind: 'fence', namespace: namespace!, stream: stream! }),
  arity: { min: 7, max: Number.POSITIVE_INFINITY },
  check: args => void readFenceRequest(args),
})

const geoFenceList = read({
  ...catalogCommand,
  name: 'GEO.FENCE.LIST',
  summary: 'Lists the geofences of a namespace, each with its stream, area and events as JSON',
  usage: 'namespace',
  check: ([namespace]) => checkNamespace(namespace!),
})

export const geoFenceNamespaces = read({
  ...catalogCommand,
  name: 'GEO.FENCE.NAMESPACES',
  summary: 'Lists the namespaces that have geofences, whether or not they have geo objects',
  usage: '',
  rights: { kind: 'names', of: 'geo' },
})

export const geoFenceDelete = write({
  ...catalogCommand,
  name: 'GEO.FENCE.DELETE',
  summary: 'Deletes a geofence and returns whether it existed; its events stay in their stream',
  usage: 'namespace fence',
  check: ([namespace, name]) => void readFenceName(namespace!, name!),
})

export const geoCommands = [
  geoSave,
  geoGet,
  geoMatch,
  geoDelete,
  geoDeletePart,
  geoWithin,
  geoNearest,
  geoCount,
  geoList,
  geoDrop,
  geoFenceCreate,
  geoFenceList,
  geoFenceNamespaces,
  geoFenceDelete,
  fenceSet,
]
