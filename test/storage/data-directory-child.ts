import { randomBytes } from 'node:crypto'
import { writeSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { isError } from '../../src/base/errors.ts'
import { type DataDirectory, openDataDirectory } from '../../src/storage/data-directory.ts'

/**
 * A process that opens data directories on command. It reads one command per line and responds with a line of JSON:
 *
 *     open PATH     opens it as node1           {"opened": startCount} or {"refused": message}
 *     close         closes the open directory   {"closed": true}
 *     user ID       becomes this user           {"user": ID}
 *     count PATH    opens and closes forever    {"opened": startCount}, repeatedly
 */
const random = { next: Math.random, below: () => 0, bytes: (length: number) => randomBytes(length) }
const print = (line: unknown) => void writeSync(1, `${JSON.stringify(line)}\n`)
const open = (path: string) => openDataDirectory({ path, nodeId: 'node1', random })
let held: DataDirectory | null = null

print({ ready: true })
for await (const line of createInterface({ input: process.stdin })) {
  const [subcommand, argument] = line.split(' ') as [string, string]
  if (subcommand === 'open') {
    try {
      held = await open(argument)
      print({ opened: held.identity.startCount })
    } catch (error) {
      if (!isError(error, 'DATA_DIR')) throw error
      print({ refused: error.message })
    }
  } else if (subcommand === 'close') {
    held?.close()
    held = null
    print({ closed: true })
  } else if (subcommand === 'user') {
    process.setuid!(Number(argument))
    print({ user: Number(argument) })
  } else {
    for (;;) {
      const directory = await open(argument)
      print({ opened: directory.identity.startCount })
      directory.close()
    }
  }
}
