import type { TestContext } from 'node:test'
import { Redis } from 'ioredis'
import { backupSubcommand } from '../../src/tools/cli/backup/backup.ts'
import { importSubcommand } from '../../src/tools/cli/backup/import.ts'
import { restoreSubcommand } from '../../src/tools/cli/backup/restore.ts'
import { eventsSubcommand } from '../../src/tools/cli/cluster/events.ts'
import { runCli } from '../../src/tools/cli/core/cli.ts'
import { databaseSubcommands } from '../../src/tools/cli/eviction/database.ts'
import { fakeShell } from '../tools/cli/fake-cluster.ts'

const backup = backupSubcommand(() => Promise.reject(new Error('not needed')))
const subcommands = [...databaseSubcommands, backup, restoreSubcommand, importSubcommand, eventsSubcommand]
export const value = 'v'.repeat(1_000)

export function toolsOf(t: TestContext, address: string) {
  return {
    async roundhouse(line: string) {
      const shell = fakeShell({ ROUNDHOUSE_NODE: address })
      const code = await runCli(line.split(' '), shell, subcommands)
      return `${code} ${shell.stdout.text()}${shell.stderr.text()}`
    },
    redisIn(db: number) {
      const redis = new Redis(`redis://${address}/${db}`, { maxRetriesPerRequest: null, protocol: 2 }).on(
        'error',
        () => {},
      )
      t.after(() => redis.disconnect())
      return redis
    },
  }
}

export const fill = (redis: Redis, prefix: string, length: number) =>
  Promise.all(Array.from({ length }, (_, i) => redis.set(`${prefix}:${i}`, value)))
