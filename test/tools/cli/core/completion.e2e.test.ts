import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { describe, it } from 'node:test'
import { benchSubcommand } from '../../../../src/tools/cli/bench/bench.ts'
import { leaveSubcommand } from '../../../../src/tools/cli/cluster/leave.ts'
import { rebalanceSubcommand } from '../../../../src/tools/cli/cluster/rebalance.ts'
import { shardsSubcommand } from '../../../../src/tools/cli/cluster/shards.ts'
import { statusSubcommand } from '../../../../src/tools/cli/cluster/status.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { completionScript, completionSubcommand } from '../../../../src/tools/cli/core/completion.ts'
import type { Subcommand } from '../../../../src/tools/cli/core/shell.ts'
import { devAddNodeSubcommand } from '../../../../src/tools/cli/dev/add-node.ts'
import { devStartSubcommand } from '../../../../src/tools/cli/dev/start.ts'
import { getSubcommand } from '../../../../src/tools/cli/keys/get.ts'
import { runSubcommand } from '../../../../src/tools/cli/keys/run.ts'
import { setSubcommand } from '../../../../src/tools/cli/keys/set.ts'
import { configCheckSubcommand } from '../../../../src/tools/cli/server/config-check.ts'
import { serveSubcommand } from '../../../../src/tools/cli/server/serve.ts'
import { fakeShell } from '../fake-cluster.ts'

const subcommands: readonly Subcommand[] = [
  ...[
    setSubcommand,
    runSubcommand,
    statusSubcommand,
    devStartSubcommand,
    devAddNodeSubcommand,
    configCheckSubcommand,
  ],
  benchSubcommand(
    () => assert.fail('not to be run'),
    () => assert.fail('not to be run'),
  ),
  completionSubcommand(() => subcommands),
]
const has = (shell: string) => spawnSync(shell, ['--version']).status === 0

/** Returns the completions that Tab offers at the end of each line. */
function offers(shell: 'bash' | 'fish', lines: readonly string[]): Record<string, string[]> {
  const script = completionScript(shell, subcommands)
  const requested =
    shell === 'bash'
      ? lines.map(line => {
          const words = line.split(' ').map(word => `'${word}'`)
          return `COMP_WORDS=(${words.join(' ')}); COMP_CWORD=${words.length - 1}; _roundhouse; echo "\${COMPREPLY[*]}"`
        })
      : lines.map(line => `echo (complete -C '${line}' | string split -f1 \\t)`)
  const { stdout, stderr, status } = spawnSync(shell, ['-c', [script, ...requested].join('\n')], {
    encoding: 'utf8',
  })
  assert.deepEqual([status, stderr], [0, ''])
  const responses = stdout.trimEnd().split('\n')
  return Object.fromEntries(
    lines.map((line, index) => [line, (responses[index] ?? '').split(' ').toSorted()]),
  )
}

const expected: Record<string, string[]> = {
  'roundhouse s': ['set', 'status'],
  'roundhouse dev ': ['add-node', 'start'],
  'roundhouse -n 127.0.0.1:1 dev start --no': ['--nodes'],
  'roundhouse set --f': ['--file'],
  'roundhouse set k v --n': ['--node', '--nx'],
  'roundhouse status -o ': ['json', 'text'],
  'roundhouse run HG': ['HGET', 'HGETALL', 'HGETDEL', 'HGETEX'],
  'roundhouse bench set m': ['mixed', 'mset'],
  'roundhouse bench --route ': ['any', 'leader'],
  'roundhouse completion ': ['bash', 'fish', 'zsh'],
}

describe('completion', () => {
  for (const shell of ['bash', 'fish'] as const) {
    const skip = has(shell) ? false : `no ${shell} here`
    it(`in ${shell} offers subcommands, options, their values, and commands`, { skip }, () => {
      assert.deepEqual(offers(shell, Object.keys(expected)), expected)
    })

    it(`in ${shell} finds commands in lower case, and offers no options after --`, { skip }, () => {
      const responses = offers(shell, ['roundhouse run hg', 'roundhouse set -- --f'])
      assert.deepEqual(
        responses['roundhouse run hg']!.map(each => each.toUpperCase()),
        ['HGET', 'HGETALL', 'HGETDEL', 'HGETEX'],
      )
      if (shell === 'bash') assert.deepEqual(responses['roundhouse set -- --f'], [''])
    })

    it(`in ${shell} offers files for a path argument`, { skip }, () => {
      const responses = offers(shell, ['roundhouse config check /et', 'roundhouse set k --file /et'])
      for (const response of Object.values(responses)) assert.match(response.join(' '), /^\/etc\/?$/)
    })
  }

  it('is a valid zsh script', { skip: has('zsh') ? false : 'no zsh here' }, () => {
    const { stderr, status } = spawnSync('zsh', ['-f', '-n'], {
      input: completionScript('zsh', subcommands),
      encoding: 'utf8',
    })
    assert.deepEqual([status, stderr], [0, ''])
  })

  it('has every subcommand and option in every shell', () => {
    for (const shell of ['bash', 'zsh', 'fish'] as const) {
      const script = completionScript(shell, subcommands)
      for (const { path, options = {} } of subcommands) {
        for (const word of path) assert.match(script, new RegExp(`\\b${word}\\b`))
        for (const option of Object.keys(options))
          assert.ok(
            script.includes(shell === 'fish' ? ` -l ${option} ` : `--${option}`),
            `${shell} ${option}`,
          )
      }
    }
  })

  it('has no option that takes a value in one subcommand and none in another', () => {
    const kinds = new Map<string, boolean>()
    const more = [
      serveSubcommand(() => assert.fail('not to be run')),
      getSubcommand,
      shardsSubcommand,
      leaveSubcommand,
      rebalanceSubcommand,
    ]
    for (const { options = {} } of [...subcommands, ...more]) {
      for (const [name, { kind, alias }] of Object.entries(options)) {
        for (const spelling of [name, ...(alias === undefined ? [] : [alias])]) {
          const takesValue = kind !== 'boolean'
          assert.equal(kinds.get(spelling) ?? takesValue, takesValue, spelling)
          kinds.set(spelling, takesValue)
        }
      }
    }
  })

  it('is printed by its subcommand for each supported shell', async () => {
    const shell = fakeShell()
    assert.equal(await runCli(['completion', 'bash'], shell, subcommands), 0)
    assert.equal(shell.stdout.text(), completionScript('bash', subcommands))
    assert.equal(await runCli(['completion', 'tcsh'], shell, subcommands), 2)
  })
})
