import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { defaultNodes } from '../../client/core/addresses.ts'
import { readSettingsFile } from '../../config/file.ts'
import { RoundhouseError } from '../../errors.ts'
import { systemClock } from '../../lib/clock.ts'
import { sinkOf } from '../../lib/log-sink.ts'
import { type GapLine, LogWriter } from '../../lib/log-writer.ts'
import { nodesTable } from '../cluster/status-view.ts'
import { colorsFor } from '../core/colors.ts'
import {
  exitCodes,
  type Input,
  type OptionSpec,
  type Output,
  type Shell,
  UsageError,
  type Verb,
} from '../core/shell.ts'
import { DevCluster, type DevOptions } from './cluster.ts'
import { listen, type SupervisorHandler, socketPath } from './socket.ts'
import { devTlsOf } from './tls.ts'

const defaults = { data: 'data', basePort: 8081, nodes: 3 } as const
/** After this without a cluster, it says where the logs are. */
const slowStartMs = 30_000

export const dataOption: Readonly<Record<string, OptionSpec>> = {
  data: { kind: 'text', describe: 'Directory of all nodes', fallback: defaults.data },
}

export const devStartVerb: Verb = {
  path: ['dev', 'start'],
  summary: 'Run a cluster on this machine until Ctrl-C (npm start)',
  group: 'node',
  options: {
    ...dataOption,
    nodes: {
      kind: 'text',
      describe: 'Nodes to start with, where there is no data yet',
      fallback: String(defaults.nodes),
    },
    'base-port': {
      kind: 'text',
      describe: 'Port of node1; node2 has the next',
      fallback: String(defaults.basePort),
    },
  },
  examples: [
    [
      'dev start',
      'three nodes on 127.0.0.1:8081 to 8083 at first, then every node that has a directory in data/',
    ],
    ['dev start --nodes 5 --data /tmp/five --base-port 9001', 'a second cluster beside it'],
  ],
  notes:
    'Settings of the nodes are taken from variables: SHARD_COUNT=16 npm start. With TLS_CA_PATH=certs/ca.crt they speak TLS, ' +
    'each with its own certificate there (certs/node1.crt …), as ./certs.sh writes them.',
  run: (input, shell) => devStart(input, shell),
}

export async function devStart(input: Input, shell: Shell): Promise<number> {
  const mistakes: string[] = []
  const basePort = integerOf(input, 'base-port', defaults.basePort, 1, 65_000, mistakes)
  const nodes = integerOf(input, 'nodes', defaults.nodes, 1, 16, mistakes)
  if (mistakes.length > 0) throw new UsageError(mistakes)
  const dataDir = String(input.options.data ?? defaults.data)
  const tls = devTlsOf({ ...tlsInDotenv(shell), ...shell.env })
  mkdirSync(dataDir, { recursive: true })
  const { output, flush } = nonBlocking(shell.stdout)
  try {
    return await supervise(
      {
        ...{ dataDir, basePort, program: shell.program, env: shell.env, output, tls },
        // Another cluster beside the first has no ports but those it was given.
        ...(basePort === defaults.basePort
          ? { loggerheadPorts: [19_998, 19_999], redisClusterBasePort: 7_001 }
          : {}),
      },
      nodes,
      shell.signal,
    )
  } finally {
    await flush()
  }
}

/** The nodes depend on this process: a terminal that is stopped and a full disk under its output must not stop or end it. */
function nonBlocking(output: Output): { output: Output; flush: () => Promise<void> } {
  if (output.descriptor === undefined) return { output, flush: () => Promise.resolve() }
  const gapLine: GapLine = (lines, why) => `(${lines} messages are missing here: ${why})\n`
  const writer = new LogWriter(sinkOf(output.descriptor), systemClock, gapLine)
  return { output: { ...output, write: text => writer.write(String(text)) }, flush: () => writer.flush() }
}

/** With TLS turned on in `.env`, a cluster without it must not start. */
function tlsInDotenv({ directory = '.' }: Shell): Readonly<Record<string, string>> {
  const file = readSettingsFile(join(directory, '.env'), true)
  const found = (file?.entries ?? []).flatMap(({ key, value }) =>
    /^TLS_(CA|CERT|KEY)_PATH$/.test(key) && value.kind === 'text' ? [[key, value.text] as const] : [],
  )
  return Object.fromEntries(found)
}

function integerOf(
  input: Input,
  name: string,
  fallback: number,
  min: number,
  max: number,
  mistakes: string[],
): number {
  const text = input.options[name]
  if (text === undefined) return fallback
  const value = /^[0-9]{1,6}$/.test(String(text)) ? Number(text) : Number.NaN
  if (value >= min && value <= max) return value
  mistakes.push(`--${name}: ${JSON.stringify(text)} is not an integer from ${min} to ${max}`)
  return fallback
}

/** The life of `dev start`. 0 after a clean stop, 1 when a node had to be killed or all have ended by themselves. */
async function supervise(options: DevOptions, firstNodes: number, signal: AbortSignal): Promise<number> {
  const { dataDir, output } = options
  const say = (text: string) => output.write(`${text}\n`)
  const colors = colorsFor(output, options.env)
  const cluster = new DevCluster(options)
  // Taken before the ports are looked at: a second start shall name the first, not its ports.
  const server = await listen(
    socketPath(dataDir),
    handlerOf(cluster, () => reachOf(options, cluster), say, signal),
  )
  if ('pid' in server) {
    throw new RoundhouseError('DATA_DIR', {
      path: dataDir,
      why: `process ${server.pid} runs its nodes already: use that cluster, or stop it with Ctrl-C first`,
    })
  }
  try {
    await cluster.start(firstNodes)
    say(
      `${cluster.size} nodes start; their data is in ${dataDir}/, their logs in ${join(dataDir, 'node*.log')}`,
    )
    const timer = setTimeout(() => {
      say(`this takes long: the nodes' logs are ${join(dataDir, 'node*.log')}`)
    }, slowStartMs)
    const status = await cluster.ready(signal, say).finally(() => clearTimeout(timer))
    if (status !== null) {
      say(`\n${nodesTable(colors, status.nodes)}\n`)
      say(`Ready: ${status.shards.length} shards, each with a leader. See them at`)
      say(`\n  ${colors.bold(pageOf(options, cluster))}\n\nor try:\n`)
      for (const line of hints(options, cluster)) say(`  ${colors.bold(line)}`)
      say('\nCtrl-C stops all nodes; what was written stays.')
    }
    await Promise.race([cluster.emptied, aborted(signal)])
    if (!signal.aborted) {
      say('all nodes have ended')
      return exitCodes.failed
    }
    say(`\nstopping ${cluster.size} nodes`)
    const isClean = await cluster.stop()
    say(
      isClean
        ? 'all stopped'
        : 'all stopped, not all cleanly: nothing acknowledged is lost, the next start checks more',
    )
    return isClean ? exitCodes.done : exitCodes.failed
  } finally {
    await cluster.stop()
    server.close()
  }
}

function handlerOf(
  cluster: DevCluster,
  reach: () => string,
  say: (text: string) => void,
  signal: AbortSignal,
): SupervisorHandler {
  return (request, answer) => {
    if (request.kind === 'who') {
      answer({ kind: 'who', pid: process.pid })
      return
    }
    cluster
      .addNode(text => {
        say(text)
        answer({ kind: 'progress', text })
      }, signal)
      .then(
        added => answer({ kind: 'added', ...added, reach: reach() }),
        (error: Error) => answer({ kind: 'failed', why: error.message }),
      )
  }
}

function pageOf({ tls }: DevOptions, { addresses: [first = ''] }: DevCluster): string {
  return `${tls === null || tls === undefined ? 'http' : 'https'}://${first}/`
}

function hints({ dataDir, tls }: DevOptions, cluster: DevCluster): string[] {
  const node = nodeOption(cluster)
  const data = dataDir === defaults.data ? '' : ` --data ${dataDir}`
  const files = tls?.admin.files
  return [
    // Another terminal does not have them.
    ...(files === undefined
      ? []
      : [`export TLS_CA_PATH=${files.ca} TLS_CERT_PATH=${files.cert} TLS_KEY_PATH=${files.key}`]),
    `npx roundhouse set greeting hello${node}`,
    `npx roundhouse get greeting${node}`,
    `npx roundhouse dev add-node${data}`,
    `npx roundhouse${node === '' ? '' : ` prompt${node}`}`,
  ]
}

/** Nothing where the cluster is the one that verbs find by themselves. */
function nodeOption({ addresses: [first = ''] }: DevCluster): string {
  return defaultNodes.startsWith(`${first},`) ? '' : ` --node ${first}`
}

/** For a terminal that may not have the variables which this one was started with. */
function reachOf({ tls }: DevOptions, cluster: DevCluster): string {
  const files = tls?.admin.files
  const certificates =
    files === undefined
      ? ''
      : ` --tls-ca-path ${files.ca} --tls-cert-path ${files.cert} --tls-key-path ${files.key}`
  return nodeOption(cluster) + certificates
}

function aborted(signal: AbortSignal): Promise<void> {
  return new Promise(resolve => {
    if (signal.aborted) resolve()
    signal.addEventListener('abort', () => resolve(), { once: true })
  })
}
