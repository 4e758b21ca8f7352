/**
 * Records how a release applies the histories at its own feature level:
 *
 *     npx tsx test/compatibility/entries/record.ts CHECKOUT
 *
 * CHECKOUT holds the release's `src/`, `package.json` and `node_modules`. This checkout only writes the entries, and all
 * digests come from the release's code. Only new histories are added: one that is recorded never changes.
 */
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { brotliCompressSync, constants } from 'node:zlib'
import { commands } from '../../../src/core/commands/table.ts'
import { metaCommands } from '../../../src/core/metadata/commands.ts'
import { keyHistories } from './key-histories.ts'
import { type History, Log } from './log.ts'
import { metaHistories } from './meta-histories.ts'
import { type Build, pathOf, type RecordedHistory, readRecorded, replay } from './replay.ts'
import { streamHistories } from './stream-histories.ts'
import { transactionHistories } from './transaction-histories.ts'

if (process.argv.length !== 3) throw new Error('usage: record.ts CHECKOUT')
const source = resolve(process.argv[2]!, 'src')
const files = readdirSync(source, { recursive: true, encoding: 'utf8' }).filter(name => name.endsWith('.ts'))

/** Finds an export by its declaration, because the files have moved between releases. */
async function exported(kind: 'class' | 'const', name: string, type = '') {
  const declaration = `export ${kind} ${name}${type === '' ? ' ' : `: ${type}`}`
  const file = files.find(each => readFileSync(join(source, each), 'utf8').includes(declaration))
  if (file === undefined) throw new Error(`no file in ${source} has "${declaration}"`)
  return (await import(pathToFileURL(join(source, file)).href))[name]
}

const level: number = await exported('const', 'supportedLevel')
const build: Build = {
  StateMachine: await exported('class', 'StateMachine'),
  MemoryRows: await exported('class', 'MemoryRows'),
  commands: await exported('const', 'commands', 'CommandTable'),
  metaCommands: await exported('const', 'metaCommands', 'CommandTable'),
}

const kept = existsSync(pathOf(level)) ? readRecorded(level) : []

function record(histories: Record<string, History>, isMeta: boolean): RecordedHistory[] {
  return Object.entries(histories)
    .filter(([, { levels: [from, to] = [level, level] }]) => from <= level && level <= to)
    .filter(([name]) => !kept.some(history => history.name === name))
    .map(([name, { write }]) => {
      const log = new Log(level, isMeta ? metaCommands : commands)
      write(log)
      const entries = Array.from(replay(build, isMeta, log.entries), ({ digests }, i) => {
        const { term, data } = log.entries[i]!
        return [term, Buffer.from(data).toString('base64'), ...digests] as const
      })
      return { name, isMeta, entries }
    })
}

const recorded = [
  ...kept,
  ...record({ ...keyHistories, ...transactionHistories, ...streamHistories }, false),
  ...record(metaHistories, true),
]
const params = { [constants.BROTLI_PARAM_QUALITY]: 9 }
writeFileSync(pathOf(level), brotliCompressSync(JSON.stringify(recorded), { params }))
console.log(`level ${level}: ${recorded.flatMap(({ entries }) => entries).length} entries`)
