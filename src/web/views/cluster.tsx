/** The first view: a sentence, what to do, then figures, the ring and the nodes. */

import type { Action } from '../../api/health/findings.ts'
import { addHeat } from '../../api/heat.ts'
import type { Picture } from '../../api/json/cluster-view.ts'
import { slotCount, slotsOfShard } from '../../api/slot.ts'
import { amount } from '../../lib/plural.ts'
import { call } from '../api.ts'
import { Chart } from '../chart.tsx'
import { isOfCheckout } from '../command-line.ts'
import { bytesText, countText, durationText, latencyText } from '../format.ts'
import { Heads, Meter, NodeName, Trouble, useAction } from '../parts.tsx'
import { Ring } from '../ring/ring.tsx'
import { VerdictBanner } from '../verdict.tsx'

const busiestMax = 5
/** For who has just started it. */
const firstSteps: readonly Action[] = [
  {
    text: 'Nobody uses it yet. Store something:',
    command: ['set', 'greeting', 'hello'],
  },
  ...(isOfCheckout(location.host)
    ? [{ text: 'Or add a node, and watch it take its share:', command: ['dev', 'add-node'] }]
    : []),
]

export function ClusterView({ picture }: { readonly picture: Picture }) {
  const isUnused = picture.seconds.every(([, reads, writes]) => reads + writes === 0)
  return (
    <>
      <VerdictBanner verdict={picture.cluster.verdict} hints={isUnused ? firstSteps : []} />
      <Rates picture={picture} />
      {picture.shards.length > 0 && (
        <section class="turntable">
          <Ring picture={picture} />
          <div class="beside">
            <Moves picture={picture} />
            <Nodes picture={picture} />
            <Busiest picture={picture} />
          </div>
        </section>
      )}
    </>
  )
}

function Rates({ picture: { seconds, cluster } }: { readonly picture: Picture }) {
  const last = seconds.at(-1)?.[0] ?? 0
  const first = seconds[0]?.[0] ?? last
  const byTime = new Map(seconds.map(row => [row[0], row]))
  const rows = Array.from({ length: last - first + 1 }, (_, i) => byTime.get(first + i) ?? null)
  const own = cluster.nodes.flatMap(node => (node.own === null ? [] : [{ ...node.own, nodeId: node.nodeId }]))
  const usedOf = (each: (typeof own)[number]) => 1 - each.diskFreeBytes / Math.max(1, each.diskTotalBytes)
  const fullest = own.toSorted((a, b) => usedOf(b) - usedOf(a))[0]
  const [lag] = cluster.lags
  const clock = own.toSorted((a, b) => Math.abs(b.clockAheadMs) - Math.abs(a.clockAheadMs))[0]
  return (
    <section class="rates">
      <Chart
        title="Operations a second"
        text={countText}
        lines={[
          { name: 'reads', tone: 'first', values: rows.map(row => row?.[1] ?? null), isArea: true },
          { name: 'writes', tone: 'second', values: rows.map(row => row?.[2] ?? null) },
          { name: 'failures', tone: 'bad', values: rows.map(row => row?.[3] ?? null) },
        ]}
      />
      <Chart
        title="Latency"
        text={latencyText}
        lines={[
          { name: 'median', tone: 'first', values: rows.map(row => row?.[4] ?? null), isArea: true },
          { name: '99th percentile', tone: 'second', values: rows.map(row => row?.[5] ?? null) },
        ]}
      />
      <dl class="gauges">
        <div>
          <dt>Fullest disk</dt>
          <dd>
            {fullest === undefined ? (
              '–'
            ) : (
              <>
                <b>{Math.round(usedOf(fullest) * 100)} %</b> {fullest.nodeId},{' '}
                {bytesText(fullest.diskFreeBytes)} free
                <Meter share={usedOf(fullest)} label={`Disk of ${fullest.nodeId}`} />
              </>
            )}
          </dd>
        </div>
        <div>
          <dt>Furthest behind</dt>
          <dd>
            {lag === undefined || lag.records === 0 ? (
              'No consumer group lags'
            ) : (
              <a href={`#/streams/${encodeURIComponent(lag.stream)}`}>
                <b>{countText(lag.records)}</b> records, {lag.group} on {lag.stream}
              </a>
            )}
          </dd>
        </div>
        <div>
          <dt>Clocks</dt>
          <dd>
            {clock === undefined ? '–' : `Within ${durationOrMs(Math.abs(clock.clockAheadMs))} of each other`}
          </dd>
        </div>
        {cluster.backup !== null && (
          <div>
            <dt>Latest complete backup</dt>
            <dd>
              {cluster.backup.completeMs === null
                ? 'None yet'
                : `${durationText(Math.max(0, cluster.timeMs - cluster.backup.completeMs))} ago`}
            </dd>
          </div>
        )}
      </dl>
    </section>
  )
}

const durationOrMs = (ms: number) => (ms < 1_000 ? `${Math.max(1, ms)} ms` : durationText(ms))

/** What moves, how long it takes, and a button that stops it. */
function Moves({ picture: { cluster } }: { readonly picture: Picture }) {
  const { state, movesDone, movesTotal, bytesPerSecond, etaSeconds, blockedBy } = cluster.rebalance
  const isPaused = state === 'paused'
  const [turn, problem] = useAction(() =>
    call(`/rebalance/${isPaused ? 'resume' : 'pause'}`, { method: 'POST' }),
  )
  const what = {
    idle: 'No replicas are moving.',
    running: `${movesDone} of ${amount(movesTotal, 'replica')} moved${etaSeconds === null ? '' : `, about ${durationText(etaSeconds * 1_000)} left`}${bytesPerSecond > 0 ? `, ${bytesText(Math.round(bytesPerSecond))}/s` : ''}.`,
    paused:
      movesTotal > movesDone
        ? `Paused with ${amount(movesTotal - movesDone, 'replica')} to move.`
        : 'Paused: nothing would move now.',
    blocked: `Blocked: ${blockedBy ?? ''}.`,
  }[state]
  return (
    <div class={`moves ${state}`}>
      <h2>Rebalancing</h2>
      <p>{what}</p>
      {movesTotal > 0 && <progress max={movesTotal} value={movesDone} aria-label="Replicas moved" />}
      <button type="button" onClick={turn}>
        {isPaused ? 'Resume' : 'Pause'}
      </button>
      {problem !== null && <Trouble problem={problem} />}
    </div>
  )
}

/** Where one key or a few take most of the work, another node would not help. */
function Busiest({ picture: { cluster, shards, heat } }: { readonly picture: Picture }) {
  const rates = new Float32Array(slotCount)
  addHeat(heat, rates)
  const busiest = shards
    .map(([leader], shard) => {
      const { from, to } = slotsOfShard(shard, shards.length)
      return { shard, leader, rate: rates.subarray(from, to).reduce((sum, each) => sum + each, 0) }
    })
    .filter(({ rate }) => rate >= 1)
    .sort((a, b) => b.rate - a.rate)
    .slice(0, busiestMax)
  if (busiest.length === 0) return null
  return (
    <table class="busiest">
      <Heads heads={['Busiest shards', ['Ops/s', 'number'], ['', 'share-cell', 'Compared'], 'Leader']} />
      <tbody>
        {busiest.map(({ shard, leader, rate }) => (
          <tr key={shard}>
            <th scope="row">
              <a href={`#/shards/${shard}`}>{shard}</a>
            </th>
            <td class="number">{countText(rate)}</td>
            <td class="share-cell">
              <i class="share" style={{ width: `${(100 * rate) / busiest[0]!.rate}%` }} />
            </td>
            <td>
              <NodeName nodes={cluster.nodes} name={cluster.nodes[leader]?.nodeId ?? null} />
            </td>
          </tr>
        ))}
      </tbody>
    </table>
  )
}

export function Nodes({ picture: { cluster } }: { readonly picture: Picture }) {
  return (
    <div class="scroll">
      <table class="nodes">
        <Heads
          heads={[
            'Node',
            'State',
            ['Leads', 'number'],
            ['Ops/s', 'number'],
            ['CPU', 'number'],
            ['Memory', 'number'],
          ]}
        />
        <tbody>
          {cluster.nodes.map(node => {
            const { nodeId, state, leaders, replicas, own } = node
            return (
              <tr key={nodeId}>
                <th scope="row">
                  <NodeName nodes={cluster.nodes} name={nodeId} />
                </th>
                <td class={node.isDown ? 'bad' : ''}>
                  {node.isDown ? `silent ${durationText(node.silentMs)}` : state === 'alive' ? 'up' : state}
                </td>
                <td class="number">
                  {leaders}
                  <small> of {replicas}</small>
                </td>
                <td class="number">{own === null ? '–' : countText(own.operations)}</td>
                <td class="number">{own === null ? '–' : `${Math.round(own.cpu * 100)} %`}</td>
                <td class="number">{own === null ? '–' : bytesText(own.memoryBytes)}</td>
              </tr>
            )
          })}
        </tbody>
      </table>
    </div>
  )
}
