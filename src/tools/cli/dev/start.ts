import { once } from 'node:events'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { RoundhouseError } from '../../../base/errors.ts'
import { systemClock } from '../../../base/lib/clock.ts'
import { sinkOf } from '../../../base/lib/log-sink.ts'
import { type GapLine, LogWriter } from '../../../base/lib/log-writer.ts'
import { parseInteger } from '../../../base/lib/units.ts'
import { defaultNodes } from '../../../client/core/addresses.ts'
import { readSettingsFile } from '../../../server/config/file.ts'
import { nodesTable } from '../cluster/status-view.ts'
import { colorsFor } from '../core/colors.ts'
import { programName } from '../core/npx.ts'
import { countText } from '../core/print.ts'
import {
  exitCodes,
  type Input,
  type OptionSpec,
  type Output,
  type Shell,
  type Subcommand,
  UsageError,
} from '../core/shell.ts'
import { DevCluster, type DevOptions } from './cluster.ts'
import { listen, type SupervisorHandler, socketPath } from './socket.ts'
import { devTlsOf } from './tls.ts'

const defaults = { data: 'data', basePort: 8081, nodes: 3 } as const
/** If the cluster is not ready after this long, the supervisor points to the logs. */
const slowStartMs = 30_000

export const dataOption: Readonly<Record<string, OptionSpec>> = {
  data: { kind: 'text', describe: 'Directory for the data of all nodes', fallback: defaults.data },
}

export const devStartSubcommand: Subcommand = {
  path: ['dev', 'start'],
  maySucceedAfterSignal: () => true,
  summary: 'Run a cluster on this machine until Ctrl-C (npm start)',
  group: 'node',
  options: {
    ...dataOption,
    nodes: {
      kind: 'text',
      describe: 'Number of nodes to start if there is no data yet',
      fallback: String(defaults.nodes),
    },
    'base-port': {
      kind: 'text',
      describe: 'Port of node1; later nodes use consecutive ports',
      fallback: String(defaults.basePort),
    },
  },
  examples: [
    [
      'dev start',
      'starts three nodes on 127.0.0.1:8081 to 8083, or restarts the nodes that already exist in data/',
    ],
    ['dev start --nodes 5 --data /tmp/five --base-port 9001', 'starts a second, separate cluster'],
  ],
  notes:
    'Configure the nodes with environment variables: SHARD_COUNT=16 npm start. With TLS_CA_PATH=certs/ca.crt they use TLS, ' +
    'each with its own certificate from that directory (certs/node1.crt …), as created by ./certs.sh.',
  run: (input, shell) => devStart(input, shell),
}

export async function devStart(input: Input, shell: Shell): Promise<number> {
  const problems: string[] = []
  const integerOf = (name: string, fallback: number, max: number) => {
    const text = String(input.options[name] ?? fallback)
    const value = parseInteger(text, 1, max)
    if (value === undefined)
      problems.push(`--${name}: ${JSON.stringify(text)} is not an integer from 1 to ${max}`)
    return value ?? fallback
  }
  const basePort = integerOf('base-port', defaults.basePort, 65_000)
  const nodes = integerOf('nodes', defaults.nodes, 16)
  if (problems.length > 0) throw new UsageError(problems)
  const dataDir = String(input.options.data ?? defaults.data)
  const tls = devTlsOf({ ...tlsInDotenv(shell), ...shell.env })
  mkdirSync(dataDir, { recursive: true })
  const { output, flush } = nonBlocking(shell.stdout)
  try {
    return await supervise(
      {
        dataDir,
        basePort,
        program: shell.program,
        env: shell.env,
        output,
        tls,
        // A cluster on custom ports does not open the well-known extra ports, so it cannot collide with the default
        // one.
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

/**
 * The nodes depend on this process, so a suspended terminal or a full disk behind its output must not block or kill it.
 */
function nonBlocking(output: Output): { output: Output; flush: () => Promise<void> } {
  if (output.descriptor === undefined) return { output, flush: () => Promise.resolve() }
  const gapLine: GapLine = (lines, reason) => `(${lines} messages were dropped: ${reason})\n`
  const writer = new LogWriter(sinkOf(output.descriptor), systemClock, gapLine)
  return { output: { ...output, write: text => writer.write(String(text)) }, flush: () => writer.flush() }
}

/** Reads the TLS variables from `.env`, so that the cluster never starts in plaintext when they are set there. */
function tlsInDotenv({ directory = '.' }: Shell): Readonly<Record<string, string>> {
  const file = readSettingsFile(join(directory, '.env'), true)
  const found = (file?.entries ?? []).flatMap(({ key, value }) =>
    /^TLS_(CA|CERT|KEY)_PATH$/.test(key) && value.kind === 'text' ? [[key, value.text] as const] : [],
  )
  return Object.fromEntries(found)
}

/** Runs `dev start`. Returns 0 after a clean stop, or 1 if a node had to be killed or all nodes exited on their own. */
async function supervise(options: DevOptions, firstNodes: number, signal: AbortSignal): Promise<number> {
  const { dataDir, output } = options
  const print = (text: string) => output.write(`${text}\n`)
  const colors = colorsFor(output, options.env)
  const cluster = new DevCluster(options)
  // Take the socket before checking the ports, so that a second start reports the first one instead of a port conflict.
  const server = await listen(
    socketPath(dataDir),
    handlerOf(cluster, () => reachOf(options, cluster), print, signal),
  )
  if ('pid' in server) {
    throw new RoundhouseError('DATA_DIR', {
      path: dataDir,
      why: `process ${server.pid} is already running a cluster on it: use that cluster, or stop it with Ctrl-C first`,
    })
  }
  try {
    await cluster.start(firstNodes)
    print(
      `starting ${countText(cluster.size, 'node')}, with data in ${dataDir}/ and logs in ${join(dataDir, 'node*.log')}`,
    )
    const timer = setTimeout(() => {
      print(`startup is taking longer than usual: check the logs in ${join(dataDir, 'node*.log')}`)
    }, slowStartMs)
    const status = await cluster.ready(signal, print).finally(() => clearTimeout(timer))
    if (status !== null) {
      print(`\n${nodesTable(colors, status.nodes)}\n`)
      print(`Ready: ${status.shards.length} shards, each with a leader. Open the web UI at`)
      print(`\n  ${colors.bold(webUrlOf(options, cluster))}\n\nor try:\n`)
      for (const line of hints(options, cluster)) print(`  ${colors.bold(line)}`)
      print('\nCtrl-C stops all nodes; their data is preserved.')
    }
    await Promise.race([cluster.emptied, signal.aborted || once(signal, 'abort')])
    if (!signal.aborted) {
      print('all nodes have exited')
      return exitCodes.failed
    }
    print(`\nstopping ${countText(cluster.size, 'node')}`)
    const isClean = await cluster.stop()
    print(
      isClean
        ? 'all stopped'
        : 'all stopped, but not all cleanly: no acknowledged write is lost, and the next start runs extra checks',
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
  print: (text: string) => void,
  signal: AbortSignal,
): SupervisorHandler {
  return (request, respond) => {
    if (request.kind === 'who') {
      respond({ kind: 'who', pid: process.pid })
      return
    }
    cluster
      .addNode(text => {
        print(text)
        respond({ kind: 'progress', text })
      }, signal)
      .then(
        added => respond({ kind: 'added', ...added, reach: reach() }),
        (error: Error) => respond({ kind: 'failed', why: error.message }),
      )
  }
}

function webUrlOf({ tls }: DevOptions, { addresses: [first = ''] }: DevCluster): string {
  return `${tls === null || tls === undefined ? 'http' : 'https'}://${first}/`
}

function hints({ dataDir, tls, env }: DevOptions, cluster: DevCluster): string[] {
  const program = programName(env)
  const node = nodeOption(cluster)
  const data = dataDir === defaults.data ? '' : ` --data ${dataDir}`
  const files = tls?.admin.files
  return [
    // Another terminal would not have these variables.
    ...(files === undefined
      ? []
      : [`export TLS_CA_PATH=${files.ca} TLS_CERT_PATH=${files.cert} TLS_KEY_PATH=${files.key}`]),
    `${program} set greeting hello${node}`,
    `${program} get greeting${node}`,
    `${program} dev add-node${data}`,
    `${program}${node === '' ? '' : ` prompt${node}`}`,
  ]
}

/** Returns '' if subcommands find this cluster by default. */
function nodeOption({ addresses: [first = ''] }: DevCluster): string {
  return defaultNodes.startsWith(`${first},`) ? '' : ` --node ${first}`
}

/** The connection options for a terminal that may lack the variables of this one. */
function reachOf({ tls }: DevOptions, cluster: DevCluster): string {
  const files = tls?.admin.files
  const certificates =
    files === undefined
      ? ''
      : ` --tls-ca-path ${files.ca} --tls-cert-path ${files.cert} --tls-key-path ${files.key}`
  return nodeOption(cluster) + certificates
}
