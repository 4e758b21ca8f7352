import { readFileSync } from 'node:fs'
import { join } from 'node:path'

/** What Redis 7.4 reports about each command and subcommand, by name. The file describes the fields. */
export const redisCommands: ReadonlyMap<string, readonly string[]> = new Map(
  readFileSync(join(import.meta.dirname, 'redis-7.4-commands.txt'), 'utf8')
    .split('\n')
    .filter(line => line !== '' && !line.startsWith('#'))
    .map(line => line.split(';'))
    .map(([name, ...fields]) => [name!, fields]),
)
