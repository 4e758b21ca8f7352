import { gatheredText, missingVoters, movingLeadersReason } from '../../../base/api/cluster-readiness.ts'
import { isDown, seesMajority } from '../../../base/api/health/availability.ts'
import { verdictOf } from '../../../base/api/health/verdict.ts'
import { nodeJson, rebalanceJson } from '../../../base/api/json/status.ts'
import {
  type NodeStatus,
  RebalanceStatus,
  type StatusResponse,
} from '../../../base/gen/roundhouse/v1/admin.ts'
import { pause } from '../../../base/lib/clock.ts'
import { amount } from '../../../base/lib/plural.ts'
import { secondsText } from '../../../base/lib/units.ts'
import { fetchStatus, withRetries } from '../core/calls.ts'
import { colorsFor } from '../core/colors.ts'
import { clusterSubcommand, type Nodes } from '../core/connection.ts'
import { columnsOf } from '../core/fit.ts'
import { isJson, printJson, printResult } from '../core/print.ts'
import { detailOf, ProgressBar, writeNote } from '../core/progress.ts'
import { exitCodes, type Input, interrupted, type Shell, UsageError } from '../core/shell.ts'
import { planOptions, showPlan } from './plan.ts'
import { fetchRecentMoves, recentMovesJson, recentSummary } from './recent-moves.ts'
import { fullSpeedText, nodesTable, rebalanceText, verdictText } from './status-view.ts'
import { nodeCountOf, pollMs, WaitingNotes } from './waiting.ts'

/** A new node is a member before the plan includes it, so an uneven cluster must stay idle this long to count as balanced. */
const settledMs = 4_000
const steadyMs = 2_500

export const rebalanceSubcommand = clusterSubcommand({
  path: ['rebalance'],
  summary: 'Show, watch, plan, pause or resume rebalancing',
  positionals: [
    {
      name: 'action',
      kind: 'optional',
      describe: 'show (default), plan, pause or resume',
      choices: ['show', 'plan', 'pause', 'resume'],
    },
  ],
  options: {
    watch: {
      kind: 'boolean',
      alias: 'w',
      describe: 'Show progress until replicas and leaders are balanced, then what has moved',
    },
    nodes: {
      kind: 'text',
      describe: 'With --watch: wait until this many nodes are up, and end with a summary',
    },
    'full-speed': {
      kind: 'boolean',
      describe: 'Do not slow moves down for clients, until --full-speed=false',
    },
    ...planOptions,
  },
  examples: [
    ['rebalance --watch --nodes 4', 'wait for a fourth node and follow the rebalancing'],
    ['rebalance plan --add node4:zone-a', 'show what a new node would receive, without changing anything'],
    ['rebalance pause', 'finish the moves in progress and start no new ones'],
  ],
  async run(nodes, input, shell) {
    const nodeCount = nodeCountOf(input, 'watch')
    const action = (input.positionals[0] ?? 'show') as 'show' | 'plan' | 'pause' | 'resume'
    const foreign = (action === 'plan' ? ['watch', 'full-speed'] : Object.keys(planOptions)).find(
      option => option in input.options,
    )
    if (foreign !== undefined) throw new UsageError([`--${foreign} does not apply to "rebalance ${action}"`])
    if (action === 'plan') return await showPlan(nodes, input, shell)
    const isFullSpeed = input.options['full-speed']
    if (isFullSpeed !== undefined)
      await nodes.admin('rebalance', { action: isFullSpeed ? 'full-speed' : 'yield' })
    if (action !== 'show' || input.options.watch !== true) {
      const state = (await nodes.admin('rebalance', { action })).rebalance ?? RebalanceStatus.create()
      const text = rebalanceText(colorsFor(shell.stdout, shell.env), state)
      printResult(input, shell, rebalanceJson(state), text)
    }
    if (nodeCount > 0) await watchGrowth(nodes, nodeCount, input, shell)
    else if (input.options.watch === true) await watchRebalance(nodes, isJson(input), shell)
  },
})

/** Shows progress until there is nothing to move and `isReady` holds, or until `isEnough` holds. */
export async function watchRebalance(
  nodes: Nodes,
  isJson: boolean,
  shell: Shell,
  isReady: (status: StatusResponse) => boolean = () => true,
  isEnough: (status: StatusResponse) => boolean = () => false,
): Promise<number> {
  const startedMs = performance.now()
  const status = await follow(() => fetchStatus(nodes), isJson, shell, isReady, isEnough)
  if (status === null) return exitCodes.done
  const recent = await fetchRecentMoves(nodes, status, performance.now() - startedMs)
  if (isJson) {
    if (recent !== null)
      printJson(shell.stdout, { ...rebalanceJson(status.rebalance!), recent_moves: recentMovesJson(recent) })
    return exitCodes.done
  }
  const colors = colorsFor(shell.stdout, shell.env)
  if (recent !== null) shell.stdout.write(`${recentSummary(colors, recent)}\n\n`)
  const verdict = verdictOf(status)
  const paused = status.rebalance?.state === 'paused' ? ' (and moves are paused)' : ''
  const blockedBy = status.rebalance?.state === 'blocked' ? status.rebalance.blockedBy : null
  shell.stdout.write(
    blockedBy === null
      ? `balanced: nothing to move${paused}${gatheredNote(status)}\n`
      : `done; the remaining moves wait for another node: ${blockedBy}\n`,
  )
  if (verdict.state !== 'healthy') shell.stdout.write(`${verdictText(colors, verdict)}\n`)
  return exitCodes.done
}

const gatheredNote = ({ rebalance }: StatusResponse): string =>
  rebalance?.gatheredOn ? `; ${gatheredText(rebalance.gatheredOn)}` : ''

/** Waits for `nodeCount` nodes, follows the rebalancing, and prints a summary. */
async function watchGrowth(nodes: Nodes, nodeCount: number, input: Input, shell: Shell): Promise<void> {
  const startedMs = performance.now()
  const fetchPatiently = () => withRetries(nodes, () => fetchStatus(nodes))
  const first = await fetchPatiently()
  let reported = -1
  const hasAllNodes = (status: StatusResponse) => {
    const up = status.nodes.filter(node => node.state === 'alive' && !isDown(node)).length
    if (up < nodeCount && up !== reported)
      writeNote(shell.stderr, `waiting: ${up} of ${amount(nodeCount, 'node')} up`)
    reported = up
    return up >= nodeCount
  }
  const last = await follow(fetchPatiently, isJson(input), shell, hasAllNodes)
  if (last === null) throw interrupted(shell.signal)
  const watchedMs = performance.now() - startedMs
  const moved = replicasAdded(first, last)
  const recent = await fetchRecentMoves(nodes, last, watchedMs)
  const verdict = verdictOf(last)
  const colors = colorsFor(shell.stdout, shell.env)
  const watched =
    moved === 0
      ? 'nothing left to move'
      : `${amount(moved, 'replica')} moved in ${secondsText(watchedMs / 1_000)} of watching`
  const [headline, ...routes] = (recent === null ? watched : recentSummary(colors, recent)).split('\n')
  const outcome = [`${headline}${gatheredNote(last)}`, ...routes].join('\n')
  printResult(
    input,
    shell,
    {
      ...rebalanceJson(last.rebalance!),
      replicas_moved: moved,
      recent_moves: recent && recentMovesJson(recent),
      verdict,
      nodes: last.nodes.map(nodeJson),
    },
    `balanced on ${amount(last.nodes.length, 'node')}: ${outcome}\n\n${nodesTable(colors, last.nodes, columnsOf(shell.stdout))}\n\n${verdictText(colors, verdict)}`,
  )
}

/** Returns the status of the balanced cluster, or null after Ctrl-C. */
async function follow(
  fetch: () => Promise<StatusResponse>,
  isJson: boolean,
  shell: Shell,
  isReady: (status: StatusResponse) => boolean,
  isEnough: (status: StatusResponse) => boolean = () => false,
): Promise<StatusResponse | null> {
  const progress = new ProgressBar(shell.stdout, 'rebalance')
  const doubled = new ProgressBar(shell.stdout, 'shards', null)
  const notes = new WaitingNotes(shell)
  let idleSince: number | null = null
  /** The shard count before the doubling that `doubled` shows. */
  let doubledFrom: number | undefined
  let last = ''
  const limit = new SteadyLimit()
  try {
    while (!shell.signal.aborted) {
      const status = await fetch()
      const state = status.rebalance
      if (state === undefined) throw new Error('the node returned no rebalancing status')
      const line = JSON.stringify(rebalanceJson(state))
      if (isJson && line !== last) shell.stdout.write(`${line}\n`)
      last = line
      if (isEnough(status)) return status
      const { doubling, movesDone, movesTotal } = state
      if (movesTotal === 0) progress.finish()
      if (doubling?.shardCount !== doubledFrom) {
        if (status.shards.length === doubledFrom) doubled.stop()
        else doubled.finish(`doubled to ${status.shards.length}`)
      }
      doubledFrom = doubling?.shardCount
      const hasNothing = state.state === 'idle' || (state.state === 'paused' && movesTotal === 0 && !doubling)
      const obstacle = seesMajority(status)
        ? (missingVoters(status) ?? movingLeadersReason(status))
        : 'the node reaches no majority of the cluster'
      if (hasNothing && obstacle !== null) notes.show(obstacle)
      const isIdle = isReady(status) && hasNothing && isMembershipStable(status) && obstacle === null
      idleSince = isIdle ? (idleSince ?? performance.now()) : null
      if (!isJson && movesTotal > 0) {
        // A terminal cuts off the end of the bar's line, so the limit also gets a line of its own.
        if (shell.stdout.isTerminal && limit.isNew(state.limitedBy))
          writeNote(shell.stdout, `limited by ${state.limitedBy}`)
        progress.show({ done: movesDone, total: movesTotal, detail: detailOf(state) })
      } else if (!isJson && doubling)
        doubled.show({ done: doubling.percent, total: 100, detail: detailOf(state) })
      else if (!isJson && state.state === 'blocked') notes.show(state.blockedBy)
      // A restarted node is up before the leaders report that it is catching up.
      const isSettled = isEven(status) && status.lagging.length === 0 && !status.nodes.some(awaitsSize)
      if (idleSince !== null && (isSettled || performance.now() - idleSince >= settledMs)) {
        if (state.fullSpeed) shell.stderr.write(`${fullSpeedText}\n`)
        return status
      }
      await pause(pollMs, shell.signal)
    }
    return null
  } finally {
    progress.stop()
    doubled.stop()
  }
}

/** The limit of a move changes often. This notices one that has lasted for `steadyMs`. */
class SteadyLimit {
  private shown: string | undefined
  private seen: string | undefined
  private sinceMs = 0

  isNew(limit: string | undefined): boolean {
    if (limit !== this.seen) this.sinceMs = performance.now()
    this.seen = limit
    if (limit === undefined || limit === this.shown || performance.now() - this.sinceMs < steadyMs)
      return false
    this.shown = limit
    return true
  }
}

/** Counts the replicas that are on a new node, including those that were still being copied in `before`. */
function replicasAdded(before: StatusResponse, after: StatusResponse): number {
  if (before.shards.length === 0) return 0
  const ancestorOf = (shard: number) =>
    before.shards[Math.floor((shard * before.shards.length) / after.shards.length)]!
  return after.shards.flatMap(({ voters }, i) => voters.filter(node => !ancestorOf(i).voters.includes(node)))
    .length
}

/** The size of a new node's first replicas arrives a heartbeat or two after them. */
function awaitsSize(node: NodeStatus): boolean {
  return node.dataBytes === undefined && node.freeBytes !== undefined && !isDown(node)
}

function isMembershipStable(status: StatusResponse): boolean {
  return status.nodes.every(node => node.state !== 'joining' && node.state !== 'leaving')
}

/** Whether no node holds more than the placement allows for nodes of equal weight. */
function isEven(status: StatusResponse): boolean {
  const members = status.nodes.filter(node => node.state !== 'left')
  const kinds = status.rebalance?.gatheredOn ? (['replicas'] as const) : (['replicas', 'leaders'] as const)
  return kinds.every(kind => {
    const mean = members.reduce((sum, node) => sum + node[kind], 0) / members.length
    return members.every(node => node[kind] <= Math.max(Math.ceil(mean), Math.floor(1.1 * mean)))
  })
}
