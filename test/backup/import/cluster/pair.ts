/** A source and a destination for tests of `import roundhouse://`. */
import assert from 'node:assert/strict'
import type { TestContext } from 'node:test'
import { exportSubcommand } from '../../../../src/tools/cli/backup/export.ts'
import { importSubcommand } from '../../../../src/tools/cli/backup/import.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { consumeSubcommand } from '../../../../src/tools/cli/streams/consume.ts'
import { mirrorSubcommand } from '../../../../src/tools/cli/streams/mirror.ts'
import { eventually } from '../../../support/cluster-harness.ts'
import { fakeShell } from '../../../tools/cli/fake-cluster.ts'

export const deadlineMs = 120_000

/** Runs a subcommand in this process. */
export function start(t: TestContext, env: Record<string, string>, ...args: string[]) {
  const shell = fakeShell(env)
  let hasEnded = false
  const ended = runCli(args, shell, [
    consumeSubcommand,
    importSubcommand,
    exportSubcommand,
    mirrorSubcommand,
  ]).then(exit => {
    hasEnded = true
    return { exit, out: shell.stdout.text(), err: shell.stderr.text() }
  })
  const stop = () => {
    shell.controller.abort()
    return ended
  }
  t.after(stop)
  const prints = async (pattern: RegExp) => {
    await eventually(`${pattern}`, deadlineMs, () => hasEnded || pattern.test(shell.stderr.text()))
    assert.match(shell.stderr.text(), pattern)
  }
  return { ended, stop, prints }
}

/**
 * Returns the lines of an export, which shares no code with the importer, without what differs in any copy: IDs, terms and
 * the times of a stream key's consumers. `streams` are left out.
 */
export async function exported(t: TestContext, node: string, ...streams: string[]): Promise<string[]> {
  const { exit, out, err } = await start(t, { ROUNDHOUSE_NODE: node }, 'export').ended
  assert.equal(exit, 0, err)
  // Each shard has a line for each fence.
  return [...new Set(out.split('\n').filter(Boolean))]
    .map(line => JSON.parse(line))
    .filter(line => !streams.includes(line.stream) && line.type !== 'stream' && line.offsets?.length !== 0)
    .filter(line => !String(line.database_key).startsWith('roundhouse:import:'))
    .map(({ stream_id, id, term, slots, offsets, ...rest }) =>
      JSON.stringify([rest, offsets?.map(JSON.stringify).sort()]),
    )
    .sort()
}
