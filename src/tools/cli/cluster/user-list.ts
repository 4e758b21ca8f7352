import { snakeJson } from '../../../base/api/json/snake.ts'
import type { PasswordUse } from '../../../base/gen/roundhouse/v1/admin.ts'
import { colorsFor } from '../core/colors.ts'
import { clusterSubcommand } from '../core/connection.ts'
import { printResult } from '../core/print.ts'
import { table } from '../core/table.ts'

const head = ['USER', 'PASSWORD', 'ID', 'CONNECTIONS', 'LAST USED', 'NODES']

export const userListSubcommand = clusterSubcommand({
  path: ['user', 'list'],
  summary: 'List the users of a running cluster, and whether each password is in use',
  group: 'node',
  examples: [['user list', 'an old password can be discarded once it has no connections and no recent use']],
  notes:
    'ID is the start of the password’s salt in the users file, and NODES are those that accept it. A node forgets the last use when it restarts.',
  async run(nodes, input, shell) {
    const users = await nodes.admin('listUsers', {})
    const rows = users.passwords.map(cellsOf)
    const text = rows.length === 0 ? 'no users' : table(colorsFor(shell.stdout, shell.env), head, rows)
    printResult(input, shell, snakeJson(users), text)
    for (const node of users.missingNodes)
      shell.stderr.write(`the logins at ${node} are missing: it did not respond\n`)
  },
})

function cellsOf({ user, old, id, connections, lastUsedMs, nodes }: PasswordUse): string[] {
  const lastUsed =
    lastUsedMs === 0n ? 'never' : new Date(Number(lastUsedMs)).toISOString().replace(/\.\d+/, '')
  return [user, old ? 'old' : 'current', id, String(connections), lastUsed, nodes.join(',')]
}
