import assert from 'node:assert/strict'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { PassThrough } from 'node:stream'
import { describe, it } from 'node:test'
import { importSubcommand } from '../../../../src/tools/cli/backup/import.ts'
import { restoreSubcommand } from '../../../../src/tools/cli/backup/restore.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { promptSubcommand } from '../../../../src/tools/cli/core/prompt.ts'
import { Interrupted } from '../../../../src/tools/cli/core/shell.ts'
import { runSubcommand } from '../../../../src/tools/cli/keys/run.ts'
import { setSubcommand } from '../../../../src/tools/cli/keys/set.ts'
import { userFileSubcommands } from '../../../../src/tools/cli/server/user-add.ts'
import { fakeShell } from '../fake-cluster.ts'

const subcommands = [
  importSubcommand,
  restoreSubcommand,
  runSubcommand,
  setSubcommand,
  promptSubcommand(() => []),
  ...userFileSubcommands,
]
const lines = ['import', 'restore -', 'run --atomic -', 'set k -', 'prompt', 'user add ada --file']

describe('a subcommand whose input never ends', () => {
  for (const line of lines)
    for (const when of ['before', 'while'])
      it(`exits after a signal ${when} it reads: ${line}`, async () => {
        const stdin = new PassThrough({ read: () => void setImmediate(interrupt) })
        const shell = fakeShell({ ROUNDHOUSE_NODE: '127.0.0.1:1' }, false, stdin)
        const interrupt = () => shell.controller.abort(new Interrupted(15))
        if (when === 'before') interrupt()
        const file = line.endsWith('-file') ? [join(tmpdir(), `roundhouse-unwritten-${process.pid}`)] : []
        assert.equal(
          await runCli([...line.split(' '), ...file], shell, subcommands),
          143,
          shell.stderr.text(),
        )
      })
})
