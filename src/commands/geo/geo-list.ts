import { assert } from '../../lib/assert.ts'
import { fromLatin1, toLatin1 } from '../../lib/bytes.ts'
import { read } from '../command.ts'
import { integerBytes } from '../shared/integer.ts'
import { ReplyBudget } from '../shared/replies.ts'

export const geoList = read({
  name: 'GEO.LIST',
  summary: 'Namespaces by name, with how many things each has; expired things count until they are swept',
  usage: '',
  keys: 'every-shard',
  since: 3,
  run: keyspace => ({
    kind: 'list',
    items: keyspace.places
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
