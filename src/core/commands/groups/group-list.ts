import { assert } from '../../../base/lib/assert.ts'
import { fromUtf8, toLatin1 } from '../../../base/lib/bytes.ts'
import type { GroupSummary } from '../../keyspace/groups/groups.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { type Command, type ListItem, read } from '../command.ts'
import { allGroupStreams, groupStreams } from '../rights.ts'
import { parseStream } from '../shared/groups.ts'
import { ReplyBudget } from '../shared/replies.ts'

interface Listing extends Pick<Command, 'name' | 'summary' | 'since'> {
  readonly textOf: (group: GroupSummary, keyspace: Keyspace) => string
}

/** Defines a command that lists the groups of all shards by name, optionally only those of one stream. */
export function groupList({ textOf, ...about }: Listing): Command {
  return read({
    ...about,
    usage: '[stream]',
    rights: args => (args.length > 0 ? groupStreams(args, 0, 1) : allGroupStreams),
    arity: { min: 0, max: 1 },
    keys: 'every-shard',
    check: ([stream]) => void (stream === undefined || parseStream(stream)),
    run: (keyspace, [stream]) => ({
      kind: 'list',
      items: keyspace.groups
        .list(stream === undefined ? null : parseStream(stream))
        .map(group => ({ key: group.name, value: fromUtf8(textOf(group, keyspace)) })),
    }),
    gather(parts) {
      const budget = new ReplyBudget('ask for the groups of one stream')
      const items: ListItem[] = []
      for (const { reply } of parts) {
        assert(reply.kind === 'list', `a ${reply.kind} among lists`)
        for (const item of reply.items) {
          budget.spend(item.key, item.value)
          items.push(item)
        }
      }
      const sorted = items
        .map(item => [toLatin1(item.key!), item] as const)
        .sort(([a], [b]) => (a < b ? -1 : 1))
      return { kind: 'list', items: sorted.map(([, item]) => item) }
    },
  })
}
