/** One node: its state, metrics and shards. */
import { stateWord } from '../../../base/api/health/availability.ts'
import { actionsForDownNode } from '../../../base/api/health/findings.ts'
import type { Overview } from '../../../base/api/json/cluster-view.ts'
import { bytesText, countText, durationText } from '../format.ts'
import { Command, Facts, Meter } from '../parts.tsx'
import { useTheme } from '../theme.ts'
import { Actions, Statement } from '../verdict.tsx'

export function NodeView({ name, overview }: { readonly name: string; readonly overview: Overview }) {
  const theme = useTheme()
  const { nodes, nodeId: connected, metaLeader } = overview.cluster
  const index = nodes.findIndex(({ nodeId }) => nodeId === name)
  const node = nodes[index]
  if (node === undefined)
    return (
      <div class="statement warning">
        <h1>There is no node {name}</h1>
        <p>
          It may have left. <a href="#/">Back to the cluster</a>
        </p>
      </div>
    )
  const { own, clientAddress, address, zone, state, silentMs, leaders, replicas } = node
  const used = own === null ? 0 : 1 - own.diskFreeBytes / Math.max(1, own.diskTotalBytes)
  const color = theme.nodeColor(index)
  return (
    <>
      <Statement tone={node.isDown ? 'bad' : 'good'}>
        <h1>
          {name}{' '}
          {node.isDown
            ? `is down (last contact ${durationText(silentMs)} ago)`
            : state === 'alive'
              ? 'is up'
              : `is ${state}`}
          .
        </h1>
        <p>
          It leads {leaders} of its {replicas} shards
          {metaLeader === name ? ', and the meta shard' : ''}.
          {name !== connected && !node.isDown && clientAddress !== '' && (
            <>
              {' '}
              <a href={`${location.protocol}//${clientAddress}/`}>Open its web UI</a>
            </>
          )}
        </p>
        {node.isDown && <Actions actions={actionsForDownNode(name)} />}
      </Statement>
      <Facts
        facts={[
          ['State', stateWord(state, node.isDown)],
          ['Client address', clientAddress || '–'],
          ['Peer address', address],
          ['Zone', zone || '–'],
          ['Version', node.version ?? '–'],
          ...(own === null
            ? []
            : ([
                ['Keys', own.size?.[0].toLocaleString('en') ?? '–'],
                ['Data', own.size === null ? '–' : bytesText(own.size[1])],
                ['Operations', `${countText(own.operations)}/s`],
                ['CPU', `${Math.round(own.cpu * 100)} % of a core`],
                ['Memory', bytesText(own.memoryBytes)],
                ['Uptime', durationText(own.uptimeSeconds * 1_000)],
                [
                  'Disk',
                  <>
                    {bytesText(own.diskFreeBytes)} free of {bytesText(own.diskTotalBytes)}
                    <Meter share={used} label="Used" />
                  </>,
                ],
                ['Clock', `${Math.abs(own.clockAheadMs)} ms ${own.clockAheadMs < 0 ? 'behind' : 'ahead'}`],
              ] as const)),
        ]}
      />
      <h2>Shards</h2>
      <ul class="shard-grid">
        {overview.shards.map(([leader, voters, learners], shard) => {
          if (!voters.includes(index) && !learners.includes(index)) return null
          const role = leader === index ? 'leader' : voters.includes(index) ? 'follower' : 'learner'
          return (
            <li key={shard}>
              <a
                class={role}
                href={`#/shards/${shard}`}
                style={{ '--node': color }}
                aria-label={`Shard ${shard}: ${role}`}
              >
                {shard}
              </a>
            </li>
          )
        })}
      </ul>
      <p class="caption">Filled: leader. Outlined: follower. Dashed: learner.</p>
      <p>
        <a href={`#/events/node/${encodeURIComponent(name)}`}>Events of {name}</a>
      </p>
      {!node.isDown && (
        <>
          <h2>Remove this node</h2>
          <p>
            This moves its replicas to the other nodes first: <Command words={['leave', name]} />
          </p>
        </>
      )}
    </>
  )
}
