/** The cluster view: the verdict, totals, nodes, charts and the ring. */

import { useState } from 'preact/hooks'
import { byteProgressText } from '../../../base/api/byte-progress.ts'
import { gatheredText } from '../../../base/api/cluster-readiness.ts'
import { stateWord } from '../../../base/api/health/availability.ts'
import { doublingText } from '../../../base/api/health/doubling.ts'
import type { Action } from '../../../base/api/health/findings.ts'
import { progressText } from '../../../base/api/health/lag.ts'
import type { Overview, Size } from '../../../base/api/json/cluster-view.ts'
import { amount } from '../../../base/lib/plural.ts'
import { Button, useAction } from '../action.tsx'
import { call } from '../api.ts'
import { Chart } from '../chart.tsx'
import { isCheckoutHost } from '../command-line.ts'
import { bytesText, countText, durationText, latencyText, leaderlessText } from '../format.ts'
import { ErrorMessage, Facts, Heads, Meter, NodeName } from '../parts.tsx'
import { Ring } from '../ring/ring.tsx'
import { Actions, VerdictBanner } from '../verdict.tsx'
import { BackupWarning } from './backup-warning.tsx'
import { Busiest, HotShard } from './busiest.tsx'

/** Shown while the cluster is empty and unused. */
const firstSteps: readonly Action[] = [
  { text: 'Store your first key:', command: ['set', 'greeting', 'hello'] },
  ...(isCheckoutHost(location.host)
    ? [{ text: 'Add a node and watch the rebalancing:', command: ['dev', 'add-node'] }]
    : []),
]

export function ClusterView({ overview }: { readonly overview: Overview }) {
  const { cluster, shards, seconds, sizes } = overview
  if (shards.length === 0) return <VerdictBanner verdict={cluster.verdict} />
  const isUnused =
    sizes.every(size => size?.[0] === 0) && seconds.every(([, reads, writes]) => reads + writes === 0)
  // The ring has a column of its own, so that nothing else can move it.
  return (
    <>
      <section class="overview">
        <div class="summary">
          <VerdictBanner verdict={cluster.verdict} />
          <HotShard overview={overview} />
          <BackupWarning overview={overview} />
          <Totals overview={overview} />
          <Moves overview={overview} />
          <Jobs overview={overview} />
          <Nodes overview={overview} />
          <Lagging overview={overview} />
          <Rates overview={overview} />
          {isUnused && <Actions actions={firstSteps} />}
        </div>
        <Ring overview={overview} />
      </section>
      <Gauges overview={overview} />
      <Busiest overview={overview} />
      <Shards overview={overview} />
    </>
  )
}

/** A total is unknown unless every part has been reported. */
function Totals({ overview: { cluster, sizes } }: { readonly overview: Overview }) {
  const total = (parts: readonly (Size | null)[], field: 0 | 1, text: (value: number) => string) =>
    parts.includes(null) ? 'unknown' : text(parts.reduce((sum, size) => sum + size![field], 0))
  const live = cluster.nodes.filter(node => !node.isDown).map(({ own }) => own?.size ?? null)
  return (
    <Facts
      facts={[
        ['Keys', total(sizes, 0, count => count.toLocaleString('en'))],
        ['Data', total(sizes, 1, bytesText)],
        ['Data in all replicas', total(live, 1, bytesText)],
      ]}
    />
  )
}

function Shards({ overview: { cluster, shards, sizes } }: { readonly overview: Overview }) {
  const [isOpen, setOpen] = useState(false)
  const names = (indexes: readonly number[]) => indexes.map(index => cluster.nodes[index]?.nodeId).join(', ')
  return (
    <details class="all-shards scroll" onToggle={event => setOpen(event.currentTarget.open)}>
      <summary>All shards</summary>
      <table class="wide">
        <Heads heads={['Shard', 'Leader', 'Voters', ['Keys', 'number'], ['Data', 'number']]} />
        <tbody>
          {isOpen &&
            shards.map(([leader, voters, , , state], shard) => (
              <tr key={shard}>
                <th scope="row">
                  <a href={`#/shards/${shard}`}>{shard}</a>
                </th>
                <td>
                  {leader < 0 ? (
                    leaderlessText[state]
                  ) : (
                    <NodeName nodes={cluster.nodes} name={names([leader])} />
                  )}
                </td>
                <td>{names(voters)}</td>
                <SizeCells size={sizes[shard] ?? null} />
              </tr>
            ))}
        </tbody>
      </table>
    </details>
  )
}

function SizeCells({ size }: { readonly size: Size | null }) {
  return (
    <>
      <td class="number">{size === null ? '–' : countText(size[0])}</td>
      <td class="number">{size === null ? '–' : bytesText(size[1])}</td>
    </>
  )
}

function Rates({ overview: { seconds } }: { readonly overview: Overview }) {
  const last = seconds.at(-1)?.[0] ?? 0
  const first = seconds[0]?.[0] ?? last
  const byTime = new Map(seconds.map(row => [row[0], row]))
  const rows = Array.from({ length: last - first + 1 }, (_, i) => byTime.get(first + i) ?? null)
  return (
    <section class="rates">
      <Chart
        title="Operations per second"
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
          { name: 'p50', tone: 'first', values: rows.map(row => row?.[4] ?? null), isArea: true },
          { name: 'p99', tone: 'second', values: rows.map(row => row?.[5] ?? null) },
        ]}
      />
    </section>
  )
}

function Gauges({ overview: { cluster, lags } }: { readonly overview: Overview }) {
  const own = cluster.nodes.flatMap(node => (node.own === null ? [] : [{ ...node.own, nodeId: node.nodeId }]))
  const usedOf = (each: (typeof own)[number]) => 1 - each.diskFreeBytes / Math.max(1, each.diskTotalBytes)
  const fullest = own.toSorted((a, b) => usedOf(b) - usedOf(a))[0]
  const [lag] = lags.largest
  const clock = own.toSorted((a, b) => Math.abs(b.clockAheadMs) - Math.abs(a.clockAheadMs))[0]
  return (
    <dl class="gauges">
      <div>
        <dt>Fullest disk</dt>
        <dd>
          {fullest === undefined ? (
            '–'
          ) : (
            <>
              <b>{bytesText(fullest.diskFreeBytes)} free</b> of {bytesText(fullest.diskTotalBytes)} on{' '}
              {fullest.nodeId}
              <Meter share={usedOf(fullest)} label={`Disk of ${fullest.nodeId}`} />
            </>
          )}
        </dd>
      </div>
      <div>
        <dt>Largest consumer lag</dt>
        <dd>
          {lag === undefined ? (
            lags.isComplete ? (
              'None'
            ) : (
              'Unknown'
            )
          ) : (
            <a href={`#/streams/${encodeURIComponent(lag.stream)}`}>
              <b>{countText(lag.records)}</b> offsets, {lag.group} on {lag.stream}
            </a>
          )}
        </dd>
      </div>
      <div>
        <dt>Clocks</dt>
        <dd>
          {clock === undefined ? '–' : `Within ${durationOrMs(Math.abs(clock.clockAheadMs))} of cluster time`}
        </dd>
      </div>
      {cluster.backupMs !== null && (
        <div>
          <dt>Latest complete backup</dt>
          <dd>{durationText(Math.max(0, cluster.timeMs - cluster.backupMs))} ago</dd>
        </div>
      )}
      {cluster.archives.map(({ id, location, text }) => (
        <div key={id}>
          <dt>Archive in {location}</dt>
          <dd>{text}</dd>
        </div>
      ))}
    </dl>
  )
}

const durationOrMs = (ms: number) => (ms < 1_000 ? `${Math.max(1, ms)} ms` : durationText(ms))

function Lagging({ overview: { cluster } }: { readonly overview: Overview }) {
  if (cluster.lagging.length === 0) return null
  return (
    <div class="moves">
      <h2>Not in sync</h2>
      {cluster.lagging.map(lag => (
        <p key={lag.nodeId}>
          <NodeName nodes={cluster.nodes} name={lag.nodeId} /> in {amount(lag.shards, 'shard')}:{' '}
          {progressText(lag)}.
        </p>
      ))}
    </div>
  )
}

/** The progress of rebalancing, with a button to pause or resume it. */
function Moves({ overview: { cluster } }: { readonly overview: Overview }) {
  const { state, movesDone, movesTotal, bytesDone, bytesTotal, bytesPerSecond, etaSeconds, blockedBy } =
    cluster.rebalance
  const { isFullSpeed, limitedBy, doubling, gatheredOn } = cluster.rebalance
  const isPaused = state === 'paused'
  const { start: turn, problem } = useAction(() =>
    call(`/rebalance/${isPaused ? 'resume' : 'pause'}`, { method: 'POST' }),
  )
  const progress = [
    movesTotal === 0
      ? 'Updating the members and their votes'
      : `${movesDone} of ${amount(movesTotal, 'replica')} moved`,
    bytesTotal > 0 && `${bytesText(bytesDone)} of ${bytesText(bytesTotal)}`,
    bytesPerSecond > 0 && `${bytesText(Math.round(bytesPerSecond))}/s`,
    etaSeconds !== null && `about ${durationText(etaSeconds * 1_000)} left`,
    isFullSpeed && 'at full speed',
    limitedBy !== undefined && `limited by ${limitedBy}`,
  ]
  const description = {
    idle: gatheredOn === undefined ? 'No replicas are moving.' : `Balanced: ${gatheredText(gatheredOn)}.`,
    running: `${progress.filter(Boolean).join(', ')}.`,
    paused:
      movesTotal > movesDone
        ? `Paused with ${amount(movesTotal - movesDone, 'replica')} to move.`
        : `Paused${doubling ? '' : ', with nothing to move'}.`,
    blocked: `Blocked: ${blockedBy ?? ''}.`,
  }[state]
  return (
    <div class={`moves ${state}`}>
      <h2>Rebalancing</h2>
      {(doubling === undefined || isPaused || movesTotal > 0) && <p>{description}</p>}
      <progress
        max={bytesTotal || Math.max(1, movesTotal)}
        value={bytesTotal > 0 ? bytesDone : movesDone}
        aria-label="Replicas moved"
        hidden={movesTotal === 0}
      />
      {doubling !== undefined && (
        <>
          <p>The cluster is {doublingText(doubling)}.</p>
          <progress max={100} value={doubling.percent} aria-label="Rows copied for the doubling" />
        </>
      )}
      {(isPaused || state === 'running') && <Button onClick={turn}>{isPaused ? 'Resume' : 'Pause'}</Button>}
      {problem !== null && <ErrorMessage problem={problem} />}
    </div>
  )
}

const jobTitles = { backup: 'Backup', restore: 'Restore' }

function Jobs({ overview: { cluster } }: { readonly overview: Overview }) {
  return (
    <>
      {cluster.jobs.map(job => (
        <div key={job.id} class="moves running">
          <h2>{jobTitles[job.kind]}</h2>
          <p>{byteProgressText(job)}.</p>
          <progress
            max={Math.max(1, job.totalBytes)}
            value={job.doneBytes}
            aria-label={jobTitles[job.kind]}
          />
        </div>
      ))}
    </>
  )
}

export function Nodes({ overview: { cluster } }: { readonly overview: Overview }) {
  return (
    <div class="scroll">
      <table class="nodes">
        <Heads
          heads={[
            'Node',
            'State',
            ['Leads', 'number'],
            ['Keys', 'number'],
            ['Data', 'number'],
            ['Ops/s', 'number'],
            ['Load', 'number'],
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
                <td class={node.isDown ? 'bad' : ''}>{stateWord(state, node.isDown)}</td>
                <td class="number">
                  {leaders}
                  <small> of {replicas}</small>
                </td>
                <SizeCells size={own?.size ?? null} />
                <td class="number">{own === null ? '–' : countText(own.operations)}</td>
                <td class="number">
                  {node.loadPercent === undefined ? '–' : `${Math.round(node.loadPercent)} %`}
                </td>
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
