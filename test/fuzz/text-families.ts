/** Fuzzes text input: settings, command lines and histories. */

import { Readable } from 'node:stream'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import type { Prng } from '../../src/base/lib/prng.ts'
import {
  LineTooLarge,
  linesOf as savedLinesOf,
  textOf,
  UnreadableText,
} from '../../src/base/lib/saved-text.ts'
import { parseSettingsFile } from '../../src/server/config/file.ts'
import { checkFiles, readSettings } from '../../src/server/config/settings.ts'
import { entries, flagOf } from '../../src/server/config/table.ts'
import { HistoryError } from '../../src/tools/bench/linearizability/event.ts'
import { eventLine, headerLine } from '../../src/tools/bench/linearizability/json-lines.ts'
import { benchSubcommand } from '../../src/tools/cli/bench/bench.ts'
import { getServersSubcommand } from '../../src/tools/cli/cluster/get-servers.ts'
import { healthSubcommand } from '../../src/tools/cli/cluster/health.ts'
import { leaveSubcommand } from '../../src/tools/cli/cluster/leave.ts'
import { nodesSubcommand } from '../../src/tools/cli/cluster/nodes.ts'
import { rebalanceSubcommand } from '../../src/tools/cli/cluster/rebalance.ts'
import { recoverSubcommand } from '../../src/tools/cli/cluster/recover.ts'
import { replaceSubcommand } from '../../src/tools/cli/cluster/replace.ts'
import { shardsSubcommand } from '../../src/tools/cli/cluster/shards.ts'
import { statusSubcommand } from '../../src/tools/cli/cluster/status.ts'
import { verifySubcommand } from '../../src/tools/cli/cluster/verify.ts'
import { inputOf, runCli } from '../../src/tools/cli/core/cli.ts'
import { completionSubcommand } from '../../src/tools/cli/core/completion.ts'
import { helpSubcommand } from '../../src/tools/cli/core/help-subcommand.ts'
import { plainLine } from '../../src/tools/cli/core/plain-line.ts'
import { promptSubcommand } from '../../src/tools/cli/core/prompt.ts'
import { exitCodes, type Subcommand, UsageError } from '../../src/tools/cli/core/shell.ts'
import { versionSubcommand } from '../../src/tools/cli/core/version.ts'
import { type FoundLine, yargsLine } from '../../src/tools/cli/core/yargs-line.ts'
import { devAddNodeSubcommand } from '../../src/tools/cli/dev/add-node.ts'
import { devStartSubcommand } from '../../src/tools/cli/dev/start.ts'
import { groupsSubcommand } from '../../src/tools/cli/groups/groups.ts'
import { getSubcommand } from '../../src/tools/cli/keys/get.ts'
import { runSubcommand } from '../../src/tools/cli/keys/run.ts'
import { parseLines } from '../../src/tools/cli/keys/run-atomic.ts'
import { setSubcommand } from '../../src/tools/cli/keys/set.ts'
import { configCheckSubcommand } from '../../src/tools/cli/server/config-check.ts'
import { configShowSubcommand } from '../../src/tools/cli/server/config-show.ts'
import { serveSubcommand } from '../../src/tools/cli/server/serve.ts'
import { consumeSubcommand } from '../../src/tools/cli/streams/consume.ts'
import { mirrorSubcommand } from '../../src/tools/cli/streams/mirror.ts'
import { produceSubcommand } from '../../src/tools/cli/streams/produce.ts'
import { headersOf, recordOfLine } from '../../src/tools/cli/streams/record-text.ts'
import { streamSubcommands } from '../../src/tools/cli/streams/streams.ts'
import { watchSubcommand } from '../../src/tools/cli/watch/watch.ts'
import { readAnyHistory } from '../linearizability/formats.ts'
import { fakeShell } from '../tools/cli/fake-cluster.ts'
import { decodes, type Family, type Outcome } from './family.ts'
import { damagedJson, Mutator, textTokens } from './mutate.ts'

const yaml = `node_id: n1
host: 127.0.0.1
port: 9081
seed: [127.0.0.1:9082, "127.0.0.1:9083"]
bootstrap: true
heartbeat-interval: 250ms # quick
journal_budget: "64MiB"
`
const toml = `node_id = "n1"\nport = 9_081\nseed = ["127.0.0.1:9082"]\nbootstrap = false\nlog_level = 'warn'\n`
const json = `{"node_id": "n1", "port": 9081, "seed": ["a:1"], "bootstrap": true}\n`
const env = `NODE_ID=n1\nexport PORT="9081"\n# a note\nSEED_NODES='a:1,b:2'\nDATA_DIR=/tmp/x\n`

/** Parsing yields entries or errors and never throws. Validation then yields settings or all of their errors. */
const settingsFiles: Family = {
  name: 'settings-file',
  rejects: 'mistakes with their lines, CONFIG',
  share: 0.1,
  open: async () => {
    const kinds = Object.entries({ 'a.yaml': yaml, 'a.toml': toml, 'a.json': json, '.env': env }).map(
      ([path, text]) => ({ path, mutator: new Mutator([fromUtf8(text)], { isText: true }) }),
    )
    return {
      run: each => {
        const { path, mutator } = kinds[each.below(kinds.length)]!
        const file = parseSettingsFile(path, mutator.next(each))
        const { problems } = checkFiles(file)
        const files = path === '.env' ? { dotenv: file, config: null } : { dotenv: null, config: file }
        const outcome = decodes(['CONFIG'], () => readSettings({}, {}, [], files))
        return problems.length > 0 ? 'rejected' : outcome
      },
    }
  },
}

const neverCalled = (): never => {
  throw new Error('a subcommand ran')
}

/** All subcommands with their real declarations, but without any effect. */
function inertSubcommands(): Subcommand[] {
  const subcommands: readonly Subcommand[] = [
    ...[
      devStartSubcommand,
      devAddNodeSubcommand,
      serveSubcommand(neverCalled),
      setSubcommand,
      getSubcommand,
      runSubcommand,
      statusSubcommand,
      nodesSubcommand,
    ],
    ...[
      shardsSubcommand,
      rebalanceSubcommand,
      leaveSubcommand,
      replaceSubcommand,
      recoverSubcommand(neverCalled),
      verifySubcommand,
      healthSubcommand,
    ],
    ...[configCheckSubcommand, configShowSubcommand, versionSubcommand],
    ...[
      ...streamSubcommands,
      groupsSubcommand,
      produceSubcommand,
      consumeSubcommand,
      getServersSubcommand,
      mirrorSubcommand,
      watchSubcommand,
    ],
    ...[
      benchSubcommand(neverCalled, neverCalled),
      promptSubcommand(neverCalled),
      completionSubcommand(() => subcommands),
    ],
  ]
  const inert = subcommands.map(
    (subcommand): Subcommand => ({
      ...subcommand,
      run: (input, shell) => {
        // `serve` reads its settings itself.
        if (subcommand.path[0] === 'serve') readSettings(input.options, shell.env, input.problems)
        return Promise.resolve(0)
      },
    }),
  )
  return [...inert, helpSubcommand(() => inert)]
}

/** Describes the subcommand with its arguments and options, or the error in them. */
function meaningOf(found: FoundLine): string {
  if ('help' in found) return found.help
  const { subcommand, parsed } = found
  try {
    const { positionals, options } = inputOf(subcommand, parsed)
    return JSON.stringify([subcommand.path, positionals, Object.entries(options).sort()])
  } catch (error) {
    return String(error)
  }
}

/** Random command lines. Each gets a documented exit status, and an invalid one gets the usage status. */
const argv: Family = {
  name: 'argv',
  rejects: `exit status ${exitCodes.usage}`,
  share: 0.01,
  open: async () => {
    const subcommands = inertSubcommands()
    const flags = entries.map(([name]) => `--${flagOf(name)}`)
    const options = [
      ...new Set(subcommands.flatMap(subcommand => Object.keys(subcommand.options ?? {}))),
    ].map(each => `--${each}`)
    const words = [
      ...[
        ...subcommands.flatMap(subcommand => subcommand.path),
        ...options,
        ...flags,
        '-o',
        '-n',
        '-h',
        '--help',
        '--',
        '-',
        '--no-x',
      ],
      ...[
        'json',
        'text',
        '',
        ' ',
        'k',
        '-1',
        '--=',
        '--node=',
        '--output=json',
        '-ojson',
        '--__proto__=1',
        '0x10',
      ],
      ...[
        '--node',
        '127.0.0.1:1',
        '--constructor',
        '--a.b.c',
        '-vvv',
        '--port',
        '99999',
        '--get-yargs-completions',
      ],
      ...['toString', '$0', '_', '*', '\u0000', '\ud800', 'é', '--help=x', '--version', 'x'.repeat(3_000)],
    ]
    const word = (random: Prng): string => {
      const known = words[random.below(words.length)]!
      switch (random.below(8)) {
        case 0:
          return `${known}=${words[random.below(words.length)]!}`
        case 1:
          return known.slice(0, random.below(known.length + 1))
        case 2:
          return `${known}${Buffer.from(textTokens[random.below(textTokens.length)]!).toString('utf8')}`
        default:
          return known
      }
    }
    return {
      run: async (each): Promise<Outcome> => {
        const args = Array.from({ length: each.below(7) }, () => word(each))
        // Half of them start with a valid subcommand.
        if (each.below(2) === 0) args.unshift(...subcommands[each.below(subcommands.length)]!.path)
        const plain = plainLine(args, subcommands)
        if (plain !== null && meaningOf(plain) !== meaningOf(yargsLine(args, subcommands, 80)))
          throw new Error(`yargs understands ${JSON.stringify(args)} otherwise`)
        const shell = fakeShell()
        const code = await runCli(args, shell, subcommands)
        if (code !== exitCodes.done && code !== exitCodes.usage)
          throw new Error(`exit ${code} for ${JSON.stringify(args)}: ${shell.stderr.text()}`)
        const output = shell.stdout.text() + shell.stderr.text()
        if (code === exitCodes.usage && output === '')
          throw new Error(`nothing is said to ${JSON.stringify(args)}`)
        return code === exitCodes.done ? 'taken' : 'rejected'
      },
    }
  },
}

/** Lines of `produce --json`, and headers. */
const recordLines: Family = {
  name: 'record-line',
  rejects: 'UsageError',
  share: 0.5,
  open: async () => {
    const lines = [
      '{"value":"a","key":"k","headers":{"h":"1","b":{"base64":"/w=="}},"type":7}',
      '{"value":{"base64":"/wA="}}',
    ].map(fromUtf8)
    const one = new Mutator(lines, { isText: true })
    const headers = new Mutator([fromUtf8('a=1,b=x=y')], { isText: true })
    return {
      run: async each => {
        switch (each.below(2)) {
          case 0:
            return understood(() => headersOf(Buffer.from(headers.next(each)).toString('utf8')))
          default:
            return understood(() => {
              const bytes = Buffer.from(each.below(4) === 0 ? damagedText(each) : one.next(each))
              const { value, key, headers, type } = recordOfLine(bytes, 1)
              const all = [value, key ?? value, ...headers.map(header => header.value)]
              if (!all.every(Buffer.isBuffer) || !Number.isInteger(type))
                throw new Error('a record that is none')
            })
        }
      },
    }
  },
}

/** Saved text yields the same lines whether it is read whole or in chunks. */
const savedText: Family = {
  name: 'saved-text',
  rejects: 'UnreadableText, LineTooLarge',
  share: 0.5,
  open: async () => {
    const text = `SET k "é"\r\nGET k\r\n\r\nlast`
    const utf16 = Buffer.from(`\ufeff${text}`, 'utf16le')
    const saved = [Buffer.from(text), utf16, Buffer.from(utf16).swap16(), utf16.subarray(2)]
    const mutator = new Mutator([...saved, Buffer.from(text.replaceAll('\n', ''))], { isText: true })
    const read = async (...pieces: Buffer[]): Promise<string> => {
      const lines: Buffer[] = []
      try {
        for await (const some of savedLinesOf(Readable.from(pieces), { lineBytesMax: 1_000 }))
          lines.push(...some)
      } catch (error) {
        if (error instanceof LineTooLarge || error instanceof UnreadableText) return error.name
        throw error
      }
      return JSON.stringify(lines.map(String))
    }
    return {
      run: async each => {
        const bytes = Buffer.from(mutator.next(each))
        const splitAt = each.below(bytes.byteLength + 1)
        const found = await read(bytes)
        if ((await read(bytes.subarray(0, splitAt), bytes.subarray(splitAt))) !== found)
          throw new Error('lines depend on how they came')
        if (!found.startsWith('[')) return 'rejected'
        try {
          const whole = textOf(bytes).split('\n')
          if (whole.at(-1) === '') whole.pop()
          if (JSON.stringify(whole) !== found) throw new Error('a file has other lines than a stream')
          return 'taken'
        } catch (error) {
          if (error instanceof UnreadableText) return 'rejected'
          throw error
        }
      },
    }
  },
}

function damagedText(random: Prng): Buffer {
  const good = { value: 'a', key: 'k', headers: { h: '1', b: { base64: '/w==' } }, type: 7 }
  return Buffer.from(JSON.stringify(damagedJson(good, random)) ?? '')
}

function understood(read: () => unknown): Outcome {
  try {
    read()
    return 'taken'
  } catch (error) {
    if (error instanceof UsageError) return 'rejected'
    throw error
  }
}

/** Files of `run --atomic`. */
const atomicFiles: Family = {
  name: 'atomic-file',
  rejects: 'UsageError',
  share: 0.5,
  open: async () => {
    const text = `# an order
SET {u1}order:7 'new order' NX
PRODUCE orders{u1}/3 "7 is \\"new\\"" key
PRODUCE orders{u1} x
`
    const mutator = new Mutator([fromUtf8(text)], { isText: true })
    return {
      run: each =>
        understood(() => {
          for (const line of parseLines(Buffer.from(mutator.next(each)).toString('utf8'), 'f')) {
            if (line.kind === 'produce' && line.partition !== null && !(line.partition < 2 ** 32))
              throw new Error(`partition ${line.partition}`)
          }
        }),
    }
  },
}

const log = `INFO  jepsen.util - 0\t:invoke\t:read\tnil
INFO  jepsen.util - 1\t:invoke\t:cas\t[1 4]
INFO  jepsen.util - 0\t:ok\t:read\t3
INFO  jepsen.util - 1   :fail   :cas    [1 4]
INFO  jepsen.util - :nemesis\t:info\t:start\tnil
`
const edn = `{:process 9, :type :invoke, :f :append, :key "0", :value "x 9 0 y"}
{:process 9, :type :ok, :f :append, :key "0", :value "x 9 0 y", :time 123456}
{:process 8, :type :invoke, :f :get, :key "0", :value nil}
`

const histories: Family = {
  name: 'history',
  rejects: 'HistoryError',
  share: 0.25,
  open: async () => {
    const call = { process: 'c1', timeMs: 3, f: 'set', key: 'k', args: ['v'] } as const
    const own = [
      headerLine({ model: 'kv', about: 'fuzz' }),
      eventLine({ ...call, type: 'invoke' }),
      eventLine({ type: 'ok', process: 'c1', value: true, timeMs: 4 } as never),
      eventLine({ ...call, type: 'invoke', f: 'get', args: [], process: 'c2' }),
      eventLine({ type: 'info', process: 'c2', timeMs: 9 } as never, 'no answer'),
    ].join('')
    const mutator = new Mutator([own, log, edn].map(fromUtf8), { isText: true })
    const models = ['register', 'kv', null] as const
    return {
      run: async each => {
        const bytes = mutator.next(each)
        const splitAt = each.below(bytes.byteLength + 1)
        try {
          await readAnyHistory([bytes.subarray(0, splitAt), bytes.subarray(splitAt)], {
            format: null,
            model: models[each.below(3)]!,
          })
          return 'taken'
        } catch (error) {
          if (error instanceof HistoryError) return 'rejected'
          throw error
        }
      },
    }
  },
}

export const textFamilies: readonly Family[] = [
  settingsFiles,
  argv,
  savedText,
  recordLines,
  atomicFiles,
  histories,
]
