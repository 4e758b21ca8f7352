import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { userCommands } from '../../../../src/core/commands/user-commands.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { commandList } from '../../../../src/tools/cli/core/command-help.ts'
import { helpSubcommand } from '../../../../src/tools/cli/core/help-subcommand.ts'
import type { Subcommand } from '../../../../src/tools/cli/core/shell.ts'
import { runSubcommand } from '../../../../src/tools/cli/keys/run.ts'
import { setSubcommand } from '../../../../src/tools/cli/keys/set.ts'
import { fakeShell } from '../fake-cluster.ts'

const subcommands: readonly Subcommand[] = [setSubcommand, runSubcommand, helpSubcommand(() => subcommands)]

async function help(...args: string[]): Promise<{ code: number; out: string; err: string }> {
  const shell = fakeShell()
  const code = await runCli(args, shell, subcommands)
  return { code, out: shell.stdout.text(), err: shell.stderr.text() }
}

const publicNames = userCommands.map(({ name }) => name)

describe('help', () => {
  it('lists every command in exactly one family', () => {
    const names = commandList(100)
      .split('\n')
      .slice(1)
      .flatMap(line => line.match(/\b[A-Z]{2,}([._][A-Z]+)*\b/g) ?? [])
    assert.deepEqual(names.toSorted(), publicNames.toSorted())
  })

  it('on run lists the commands and the exit status', async () => {
    const { out } = await help('run', '--help')
    assert.match(out, /Strings +SET GET .*INCR[\s\S]*Sorted sets +ZADD/)
    assert.match(out, /Exit status: .*75 temporary failure/)
  })

  it('shows the usage and description of a command, however it is requested', async () => {
    const { code, out } = await help('help', 'SET')
    assert.equal(code, 0)
    assert.match(
      out,
      /^Usage: roundhouse run SET key value \[EX seconds[\s\S]*Sets a string[\s\S]*This is a write command\. The first/,
    )
    assert.equal((await help('run', '--help', 'SET')).out, out)
    assert.equal((await help('run', 'set', '-h')).out, out)
    assert.match((await help('help', 'hgetall')).out, /^Usage: roundhouse run HGETALL key\n/)
  })

  it('distinguishes a subcommand from a command of the same name by case, and mentions the other', async () => {
    assert.match((await help('help', 'set')).out, /^Usage: roundhouse set [\s\S]*help SET\n$/)
  })

  it('shows the overview without a topic, and one line per command for `commands`', async () => {
    assert.equal((await help('help')).out, (await help()).out)
    const { out } = await help('help', 'commands')
    for (const name of publicNames) assert.match(out, new RegExp(`^ {2}${name} `, 'm'))
  })

  it('suggests a topic for one that does not exist', async () => {
    const { code, err } = await help('help', 'HGETAL')
    assert.equal(code, 2)
    assert.match(err, /no help on "HGETAL": did you mean HGETALL\?/)
  })
})
