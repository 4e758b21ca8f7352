/**
 * `npm run chaos -- --minutes 2 --nodes 5 [--seed 7] [--faults kill,freeze] [-o json]` injects every supported fault
 * into real processes under a recorded workload, and prints a verdict. It exits with status 0 if the run passes.
 * Otherwise it exits with status 1, keeps the history, script, logs and result, and prints their location.
 */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseCommandLine, usage } from '../command-line.ts'
import { type ChaosResult, runChaos } from './campaign.ts'
import { type FaultKind, faultKinds } from './nemesis.ts'

const help = `Usage: npm run chaos -- [options]

Starts a cluster of real processes behind proxies, injects faults and checks the client history. Exits with status 1
if a check fails, and prints the directory that holds the history, fault script, logs and result.

  --minutes N              how long to inject faults (default 2)
  --nodes N                number of nodes (default 5)
  --seed N                 seed for the faults and calls, but not their timing (default: random)
  --shards N               initial number of shards, which double up to three times (default 4)
  --clients N              number of clients (default 16)
  --rate N                 total operations per second (default 150)
  --lock-seconds N         how long writes may wait for locks after a recovery (default 5). Raise it on a slow or busy
                           machine. The locks of a killed coordinator always get 5 s
  --faults KIND[,KIND]     any of: ${faultKinds.slice(0, 10).join(' ')}
                           ${faultKinds.slice(10).join(' ')} (default: all)
  --secured                run the nodes with TLS, users and rules
  -o, --output text|json   format of the result
  --keep                   keep the history and logs even if the run passes
  --quiet                  do not print each fault to standard error
  -h, --help`

const values = parseCommandLine(help, {
  minutes: { type: 'string', default: '2' },
  nodes: { type: 'string', default: '5' },
  seed: { type: 'string' },
  shards: { type: 'string', default: '4' },
  clients: { type: 'string', default: '16' },
  rate: { type: 'string', default: '150' },
  'lock-seconds': { type: 'string', default: '5' },
  faults: { type: 'string', default: faultKinds.join(',') },
  output: { type: 'string', short: 'o', default: 'text' },
  secured: { type: 'boolean', default: false },
  keep: { type: 'boolean', default: false },
  quiet: { type: 'boolean', default: false },
})

function positive(
  name: 'minutes' | 'nodes' | 'shards' | 'clients' | 'rate' | 'lock-seconds',
  isInteger = true,
): number {
  const value = Number(values[name])
  if (!(value > 0) || (isInteger && !Number.isInteger(value)))
    usage(`--${name} ${values[name]}: expected a positive number`)
  return value
}

const kinds = values.faults.split(',').map(name => {
  const kind = faultKinds.find(each => each === name)
  if (kind === undefined) usage(`--faults ${name}: accepted are ${faultKinds.join(', ')}`)
  return kind as FaultKind
})
const seed = values.seed === undefined ? Math.floor(Math.random() * 2 ** 31) : Number(values.seed)
if (!Number.isSafeInteger(seed)) usage(`--seed ${values.seed}: expected an integer`)
if (values.output !== 'text' && values.output !== 'json') usage(`-o ${values.output}: expected text or json`)

const directory = mkdtempSync(join(tmpdir(), `roundhouse-chaos-${seed}-`))
let result: ChaosResult | null = null
try {
  result = await runChaos({
    seed,
    directory,
    kinds,
    isSecured: values.secured,
    minutes: positive('minutes', false),
    nodes: positive('nodes'),
    shardCount: positive('shards'),
    clients: positive('clients'),
    rate: positive('rate'),
    lockMsMax: 1_000 * positive('lock-seconds'),
    onProgress: line => {
      if (!values.quiet) console.error(line)
    },
  })
  writeFileSync(join(directory, 'result.json'), `${JSON.stringify(result, null, 2)}\n`)
  console.log(values.output === 'json' ? JSON.stringify(result, null, 2) : textOf(result))
} catch (error) {
  console.error((error as Error).stack)
}
const isGood = result !== null && result.mistakes.length === 0
if (isGood && !values.keep) rmSync(directory, { recursive: true })
else
  console.error(
    `kept: ${directory} (history.jsonl, script.jsonl, node*.log, result.json); rerun: npm run chaos -- --seed ${seed} ` +
      `--minutes ${values.minutes} --nodes ${values.nodes} --lock-seconds ${values['lock-seconds']}${values.secured ? ' --secured' : ''}`,
  )
process.exit(isGood ? 0 : 1)

function textOf(run: ChaosResult): string {
  const row = (name: string, ...cells: (string | number)[]) =>
    `${name.padEnd(22)}${cells.map(each => ` ${each}`.padStart(11)).join('')}`
  const seconds = (ms: number) => `${(ms / 1000).toFixed(1)} s`
  const operations = Object.entries(run.operations).map(([kind, { ok, refused: rejected, unknown }]) =>
    row(`  ${kind}`, ok, rejected, unknown),
  )
  const faults = Object.entries(run.faults).map(([kind, count]) => `${kind} ${count}`)
  const { lost, doubled, resurrected, unwritten } = run.verdicts
  return [
    row('seed', run.seed),
    row('minutes', run.minutes),
    row('nodes', run.nodes),
    row('shards at the end', run.shardCount),
    '',
    row('operations', 'ok', 'refused', 'unknown'),
    ...operations,
    row('retried', run.retried),
    '',
    `faults                ${faults.join(', ')}`,
    row('cluster write outage', seconds(run.unavailableMs.anywhere)),
    row('worst shard outage', seconds(run.unavailableMs.worstShard)),
    row('recovery time', seconds(run.recoveryMs.median), `max ${seconds(run.recoveryMs.max)}`),
    row('time to settle', run.settledMs === null ? 'never' : seconds(run.settledMs)),
    '',
    row('keys read everywhere', run.keysRead),
    row('records', run.records.produced, `read ${run.records.read}`),
    row('Kafka records', run.kafka.produced, `read ${run.kafka.consumed}`, `errors ${run.kafka.failures}`),
    row('transfers', run.bank.transfers, `audits ${run.bank.audits}`),
    row('pipelined calls', run.pipelines.done, `rounds ${run.pipelines.rounds}`),
    row('longest lock', seconds(run.bank.longestLockMs)),
    row('lost', lost),
    row('doubled', doubled),
    row('resurrected', resurrected),
    row('unwritten', unwritten),
    row('replicas equal', run.replicasEqual ? 'yes' : 'NO'),
    row('verdict', run.verdict, `of ${run.checkedOperations}`),
    ...(run.mistakes.length === 0
      ? []
      : ['', `WRONG: ${run.mistakes.length}`, ...run.mistakes.map(each => `  ${each}`)]),
  ].join('\n')
}
