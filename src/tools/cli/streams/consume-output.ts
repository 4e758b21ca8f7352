/** Where `consume` sends a batch. An output resolves only if it has succeeded, because a group then commits the batch. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { recordJson } from '../../../base/api/json/record.ts'
import type { Client } from '../../../client/client.ts'
import { nameOf } from '../../../client/streams/partitions.ts'
import type { StreamRecord } from '../../../client/streams/record.ts'
import { isJson, printJson, printValue } from '../core/print.ts'
import { type Input, type Output, type Shell, UsageError } from '../core/shell.ts'
import { streamOf } from './streams.ts'

export type Batch = readonly StreamRecord<Buffer>[]

export class CommandFailed extends Error {
  override readonly name = 'CommandFailed'
}

/** Throws UsageError. */
export function outputOf(
  input: Input,
  shell: Shell,
): (batch: Batch, client: Client<Buffer>) => Promise<void> {
  const { produce: target, exec, group } = input.options
  const print = (output: Output, batch: Batch) => {
    for (const record of batch)
      if (isJson(input)) printJson(output, recordJson(record))
      else printValue(output, record.value)
  }
  if (target !== undefined && exec !== undefined)
    throw new UsageError(['--produce cannot be combined with --exec'])
  if (target !== undefined && nameOf(String(target)) === nameOf(streamOf(input)))
    throw new UsageError(['--produce must name another stream, or the command would read its own records'])
  if (target !== undefined) return async (batch, client) => void (await client.produce(String(target), batch))
  if (exec !== undefined) return batch => execute(String(exec), shell, output => print(output, batch))
  return async batch => {
    print(shell.stdout, batch)
    // A group must not commit records that are still in a buffer of this process, or whose write has failed.
    await (group === undefined ? shell.stdout.drained?.() : shell.stdout.flushed?.())
    shell.stdout.closed?.throwIfAborted()
  }
}

/** Runs a shell command with what `write` prints as its input. Rejects with CommandFailed unless it exits with status 0. */
async function execute(command: string, shell: Shell, write: (input: Output) => void): Promise<void> {
  const child = spawn(command, { shell: true, env: shell.env })
  child.stdout.on('data', data => shell.stdout.write(data))
  child.stderr.on('data', data => shell.stderr.write(data))
  // The exit status decides, also for a command that does not read all of its input.
  child.stdin.on('error', () => {})
  write({ isTerminal: false, columns: 0, stream: null, write: data => void child.stdin.write(data) })
  child.stdin.end()
  const [status, signal] = await once(child, 'close')
  if (status !== 0) {
    const end = signal === null ? `exited with status ${status}` : `was ended by ${signal}`
    throw new CommandFailed(`--exec: the command ${end}, so its batch does not count as processed`)
  }
  await shell.stdout.flushed?.()
  shell.stdout.closed?.throwIfAborted()
}
