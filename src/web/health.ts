/** The first line of the page: is the cluster well, and if not, what is wrong and what to do. */
import type { PageNode, Picture } from '../api/json/cluster-view.ts'
import { amount, durationText, listText } from './format.ts'

export interface Health {
  readonly level: 'good' | 'warning' | 'bad'
  readonly sentence: string
  /** Facts behind it. */
  readonly detail: string
  readonly steps: readonly Step[]
}

export interface Step {
  readonly text: string
  /** To be run in a terminal: the words behind the program's name. */
  readonly command?: readonly string[]
}

interface Finding {
  readonly level: 'warning' | 'bad'
  readonly text: string
  readonly steps: readonly Step[]
}

/** A clock that is further off is in the node's log, too. */
const clockOffMsMax = 5_000

type Seen = Pick<Picture, 'cluster' | 'shards' | 'ring'>

export function healthOf(picture: Seen): Health {
  const { cluster, shards } = picture
  if (shards.length === 0)
    return {
      level: 'warning',
      sentence: `${cluster.nodeId} has not joined a cluster yet`,
      detail: 'It asks its seeds until one of them lets it in.',
      steps: [
        {
          text: 'See what keeps it waiting in its log, and whether it runs:',
          command: ['health'],
        },
      ],
    }
  const findings = [
    ...leaderless(picture),
    ...silent(picture),
    ...disks(cluster.nodes),
    ...moves(picture),
    ...clocks(cluster.nodes),
    ...releases(cluster.nodes),
    ...backups(picture),
  ]
  const isBad = findings.some(({ level }) => level === 'bad')
  return {
    level: isBad ? 'bad' : findings.length > 0 ? 'warning' : 'good',
    sentence:
      findings.length === 0 ? 'All well' : begun(findings.map(({ text }) => text).join('; '), cluster.nodes),
    detail: detailOf(picture),
    steps: findings.flatMap(({ steps }) => steps),
  }
}

function leaderless({ cluster: { nodes, metaLeader }, shards }: Seen): Finding[] {
  const found: Finding[] = []
  const down = nodes.filter(isDown).map(({ nodeId }) => nodeId)
  const count = shards.filter(([leader]) => leader < 0).length
  const wait: Step = {
    text: 'An election takes a second or two. If this stays, look at the shards:',
    command: ['shards'],
  }
  const start: Step = {
    text: `Start ${listText(down)} again with the same data: a shard serves as soon as most of its nodes run. Only if the disks are lost for good:`,
    command: ['recover', '--help'],
  }
  if (count > 0)
    found.push({
      level: 'bad',
      text: `${count} of ${amount(shards.length, 'shard')} ${count === 1 ? 'has' : 'have'} no leader`,
      steps: [down.length * 2 >= nodes.length ? start : wait],
    })
  else if (metaLeader === null)
    found.push({ level: 'warning', text: 'the meta shard has no leader, so nothing can move', steps: [wait] })
  return found
}

function silent({ cluster: { nodes } }: Seen): Finding[] {
  return nodes.filter(isDown).map(({ nodeId, silentMs }) => ({
    level: 'bad',
    text: `${nodeId} silent for ${durationText(silentMs)}`,
    steps: [
      { text: `Start ${nodeId} again with the data directory it had: it catches up by itself.` },
      { text: 'Only if its disk is lost:', command: ['replace', nodeId, nodeId] },
    ],
  }))
}

function disks(nodes: readonly PageNode[]): Finding[] {
  return nodes.flatMap(({ nodeId, disk }): Finding[] => {
    if (disk === 'ok') return []
    if (disk === 'hung')
      return [
        {
          level: 'bad',
          text: `the disk of ${nodeId} hangs`,
          steps: [{ text: `Look at the disk of ${nodeId}. Others lead its shards until it answers.` }],
        },
      ]
    const isFull = disk === 'full'
    const text = `Free space beside the data directory of ${nodeId}, or add a node. Writes go on by themselves then.`
    return [
      {
        level: isFull ? 'bad' : 'warning',
        text: `the disk of ${nodeId} is ${isFull ? 'full' : 'nearly full'}`,
        steps: [{ text }],
      },
    ]
  })
}

function moves({ cluster: { rebalance } }: Seen): Finding[] {
  const { state, movesDone, movesTotal, blockedBy } = rebalance
  const left = movesTotal - movesDone
  if (state === 'paused')
    return [
      {
        level: 'warning',
        text: `rebalancing is paused${left > 0 ? ` with ${amount(left, 'replica')} to move` : ''}`,
        steps: [{ text: 'Resume it below, or with:', command: ['rebalance', 'resume'] }],
      },
    ]
  if (state === 'blocked')
    return [
      {
        level: 'warning',
        text: 'rebalancing is blocked',
        steps: [{ text: capital(`${blockedBy ?? 'nobody says by what'}.`) }],
      },
    ]
  return []
}

function clocks(nodes: readonly PageNode[]): Finding[] {
  return nodes
    .filter(({ own }) => own !== null && Math.abs(own.clockAheadMs) > clockOffMsMax)
    .map(({ nodeId, own }) => {
      const ahead = own!.clockAheadMs
      const text = `the clock of ${nodeId} is ${durationText(Math.abs(ahead))} ${ahead > 0 ? 'ahead' : 'behind'}`
      return { level: 'warning', text, steps: [{ text: `Set the clock of ${nodeId} by NTP.` }] }
    })
}

function releases(nodes: readonly PageNode[]): Finding[] {
  const newest = Math.max(...nodes.map(({ level }) => level))
  const behind = nodes.filter(({ level }) => level < newest).map(({ nodeId }) => nodeId)
  if (behind.length === 0) return []
  const text = `Upgrade ${listText(behind)}: what the new release adds is refused until then.`
  return [
    {
      level: 'warning',
      text: `${listText(behind)} ${behind.length === 1 ? 'runs' : 'run'} an older release`,
      steps: [{ text }],
    },
  ]
}

function backups({ cluster: { isRestoring, backup } }: Seen): Finding[] {
  const found: Finding[] = []
  if (isRestoring)
    found.push({
      level: 'bad',
      text: 'a backup is being restored, and clients are refused',
      steps: [{ text: 'If the restore broke off, run its command again: it goes on.' }],
    })
  if (backup !== null && backup.error !== '')
    found.push({
      level: 'warning',
      text: 'the latest backup failed',
      steps: [{ text: `${capital(backup.error)}. It is tried again within ten minutes.` }],
    })
  return found
}

function detailOf({ cluster: { nodes, rebalance }, shards, ring }: Seen): string {
  const alive = nodes.filter(node => node.state === 'alive' && !isDown(node)).length
  const down = new Set(nodes.flatMap((node, place) => (isDown(node) ? [place] : [])))
  const joining = nodes.filter(({ state }) => state === 'joining').map(({ nodeId }) => nodeId)
  const wanted = Math.min(ring?.replicationFactor ?? 1, nodes.length)
  const isUp = (place: number) => !down.has(place)
  const short = shards.filter(
    ([, voters, learners]) => voters.filter(isUp).length + learners.filter(isUp).length < wanted,
  ).length
  const led = shards.filter(([leader]) => leader >= 0).length
  const facts = [
    `${alive} of ${amount(nodes.length, 'node')} up`,
    `${led} of ${amount(shards.length, 'shard')} with a leader`,
    short > 0
      ? `${amount(short, 'shard')} with fewer than ${amount(wanted, 'replica')}`
      : `${amount(wanted, 'replica')} of each`,
    ...(joining.length > 0 ? [`${listText(joining)} joining`] : []),
    ...(rebalance.state === 'running' ? ['replicas are moving'] : []),
  ]
  return facts.join(' · ')
}

export function isDown({ state, isUnreachable }: PageNode): boolean {
  return state === 'dead' || state === 'suspect' || (isUnreachable && state !== 'joining')
}

/** Names stay as they are. */
function begun(text: string, nodes: readonly PageNode[]): string {
  return nodes.some(({ nodeId }) => text.startsWith(`${nodeId} `)) ? text : capital(text)
}

function capital(text: string): string {
  return text.slice(0, 1).toUpperCase() + text.slice(1)
}
