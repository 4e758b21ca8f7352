/** One shard: its replicas, its size, and the operations on its slots. */

import { isAvailable } from '../../../base/api/health/availability.ts'
import { progressText } from '../../../base/api/health/lag.ts'
import { addHeat, heatLevel } from '../../../base/api/heat.ts'
import type { Overview } from '../../../base/api/json/cluster-view.ts'
import { slotCount, slotsOfShard } from '../../../base/api/slot.ts'
import { bytesText, countText, leaderlessText } from '../format.ts'
import { Command, Facts, NodeName } from '../parts.tsx'
import { useTheme } from '../theme.ts'
import { Statement } from '../verdict.tsx'
import { Hottest } from './top.tsx'

const hottestMax = 5

export function ShardView({ shard, overview }: { readonly shard: number; readonly overview: Overview }) {
  const theme = useTheme()
  const { shards, cluster, heat, sizes } = overview
  const row = shards[shard]
  if (row === undefined)
    return (
      <div class="statement warning">
        <h1>There is no such shard</h1>
        <p>
          Shards are numbered from 0 to {shards.length - 1}. <a href="#/">Back to the cluster</a>
        </p>
      </div>
    )
  const [leader, voters, learners, term, state, lagging = []] = row
  const size = sizes[shard] ?? null
  const { from, to } = slotsOfShard(shard, shards.length)
  const rates = new Float32Array(slotCount)
  addHeat(heat, rates)
  const own = Array.from(rates.subarray(from, to))
  const total = own.reduce((sum, rate) => sum + rate, 0)
  const hottest = own
    .map((rate, i) => ({ rate, slot: from + i }))
    .filter(({ rate }) => rate > 0)
    .sort((a, b) => b.rate - a.rate)
    .slice(0, hottestMax)
  const name = (index: number) => cluster.nodes[index]?.nodeId ?? null
  const member = (index: number) => {
    const lag = lagging.find(({ nodeId }) => nodeId === name(index))
    return (
      <>
        <NodeName nodes={cluster.nodes} name={name(index)} />
        {lag !== undefined && ` (${progressText(lag)})`}
      </>
    )
  }
  const color = leader < 0 ? theme.muted : theme.nodeColor(leader)
  const neighbor = (step: number) => (shard + step + shards.length) % shards.length
  return (
    <>
      <Statement tone={isAvailable(state) ? 'good' : 'bad'}>
        <h1>
          {leader < 0
            ? `Shard ${shard}: ${leaderlessText[state]}.`
            : `Shard ${shard} is led by ${name(leader)}.`}
        </h1>
        <p>
          Slots {from} to {to - 1}. <a href={`#/shards/${neighbor(-1)}`}>Shard {neighbor(-1)}</a>{' '}
          <a href={`#/shards/${neighbor(1)}`}>Shard {neighbor(1)}</a>
        </p>
      </Statement>
      <Facts
        facts={[
          ['Leader', leader < 0 ? '–' : <NodeName nodes={cluster.nodes} name={name(leader)} />],
          ...voters.filter(index => index !== leader).map(index => ['Follower', member(index)] as const),
          ...learners.map(index => ['Learner', member(index)] as const),
          ['Term', String(term)],
          ['Keys', size?.[0].toLocaleString('en') ?? 'unknown'],
          ['Data', size === null ? 'unknown' : bytesText(size[1])],
          ['Operations', `${countText(total)} per second`],
        ]}
      />
      <Hottest shard={shard} />
      <h2>Slots</h2>
      <div
        class="slot-grid"
        role="img"
        aria-label={`${hottest.length === 0 ? 'No slot is' : 'Some slots are'} busy`}
      >
        {own.map((rate, i) => (
          <i
            key={i}
            title={`Slot ${from + i}: ${countText(rate)}/s`}
            style={{
              background: color,
              opacity: rate === 0 ? 0.16 : Math.min(1, 0.35 + heatLevel(rate) / 56),
            }}
          />
        ))}
      </div>
      <p class="caption">
        {hottest.length === 0
          ? 'This shard has no traffic right now.'
          : `Busiest: ${hottest.map(({ slot, rate }) => `slot ${slot} with ${countText(rate)}/s`).join(', ')}.`}
      </p>
      <p>
        <a href={`#/events/shard/${shard}`}>Events of shard {shard}</a>
      </p>
      <h2>Verify the replicas</h2>
      <p>
        <Command words={['verify', String(shard)]} />
      </p>
    </>
  )
}
