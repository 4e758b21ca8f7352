/**
 * Decides which scheduled backups to keep. Retention is a promise about time: a backup stays for `keep` intervals, however many
 * others follow it. Only *extra* backups, which are taken less than an interval after a regular one, can displace each other.
 *
 * A wall clock can step, so it cannot tell the age of a backup. Each manifest instead lists the ages of all backups at its start.
 * They are those of the previous list, plus the time since then by a monotonic clock.
 */
import type { BackupAge, BackupAges } from '../format/manifest.ts'

export interface BackupPlan {
  readonly intervalMs: number
  readonly keep: number
}

export interface KnownBackup {
  readonly name: string
  readonly startedMs: number
  /** Absent if release 0.8.0 or an earlier one took it. */
  readonly ages?: BackupAges | undefined
}

export interface StartingBackup {
  readonly name: string
  readonly startedMs: number
  /** A backup of an empty cluster must not make the first one with data an extra. */
  readonly isEmpty: boolean
  /** The monotonic time since a backup started, or null if this process has not taken it. */
  readonly measuredSince: (name: string) => number | null
}

/** The wall clock decides when a backup is due, and may run slightly faster than the monotonic one. */
const spansInterval = (ms: number, { intervalMs }: BackupPlan) => ms >= 0.99 * intervalMs
const totalOf = ({ measured_ms, unmeasured_ms }: BackupAge) => measured_ms + unmeasured_ms

/** The list for a new backup. `backups` are in the order of their names. `unreadable` names folders that may be backups too. */
export function nextAges(
  plan: BackupPlan,
  backups: readonly KnownBackup[],
  unreadable: readonly string[],
  starting: StartingBackup,
): BackupAges {
  // An outage counts as one interval, so the first backup after it does not expire all others.
  const counted = (ms: number) => Math.floor(Math.max(0, Math.min(plan.intervalMs, ms)))
  const previous = backups.toSorted((a, b) => (a.ages?.number ?? 0) - (b.ages?.number ?? 0)).at(-1)
  const before = new Map<string, BackupAge>(previous?.ages?.backups.map(age => [age.name, age]))
  if (previous?.ages === undefined)
    for (let i = backups.length - 1, measured_ms = 0; i >= 0; i--) {
      const { name, startedMs } = backups[i]!
      measured_ms += counted((backups[i + 1]?.startedMs ?? startedMs) - startedMs)
      before.set(name, { name, measured_ms, unmeasured_ms: 0 })
    }
  const measuredMs = previous === undefined ? 0 : starting.measuredSince(previous.name)
  const passedMs = counted(measuredMs ?? starting.startedMs - previous!.startedMs)
  const ageOf = (name: string): BackupAge => {
    const age = before.get(name)
    if (age === undefined) return { name, measured_ms: 0, unmeasured_ms: 0 }
    return {
      ...age,
      measured_ms: age.measured_ms + (measuredMs === null ? 0 : passedMs),
      unmeasured_ms: age.unmeasured_ms + (measuredMs === null ? passedMs : 0),
      ...(name === previous!.name && age.extra_ms !== undefined && { extra_ms: passedMs }),
    }
  }
  const readable = backups.map(({ name }) => ageOf(name))
  const isExtra =
    starting.isEmpty || readable.some(age => age.extra_ms === undefined && !spansInterval(totalOf(age), plan))
  const own = { name: starting.name, measured_ms: 0, unmeasured_ms: 0, ...(isExtra && { extra_ms: 0 }) }
  return {
    number: (previous?.ages?.number ?? 0) + 1,
    started_ms: starting.startedMs,
    backups: [...readable, ...unreadable.map(ageOf), own],
  }
}

/** The wall clock alone expires a backup only at twice the age, which bounds their number if no process lasts for an interval. */
export function hasExpired(age: BackupAge, { keep, intervalMs }: BackupPlan): boolean {
  return age.measured_ms >= keep * intervalMs || totalOf(age) >= 2 * keep * intervalMs
}

/** The names of the backups to delete, among the complete ones. `ages` ends with the newest. */
export function surplusAmong(ages: readonly BackupAge[], plan: BackupPlan): string[] {
  const earlier = ages.slice(0, -1).sort((a, b) => totalOf(b) - totalOf(a))
  const expired = earlier.slice(0, Math.max(0, ages.length - plan.keep)).filter(age => hasExpired(age, plan))
  // The extra that was the newest backup for the shortest time is the base of the fewest moments.
  const thinned = earlier
    .filter(age => age.extra_ms !== undefined && !spansInterval(age.extra_ms, plan) && !expired.includes(age))
    .sort((a, b) => b.extra_ms! - a.extra_ms!)
    .slice(plan.keep)
  return [...expired, ...thinned].map(({ name }) => name)
}
