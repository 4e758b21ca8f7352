/**
 * Preserves the cluster time across a process restart. The file `clock` in the data directory holds the cluster time at
 * which the machine's monotonic clock was zero. It is valid until the machine reboots.
 *
 *     { "boot": the kernel's boot id, "originMs": Unix time in ms, "sleptMs": ms, "lastMs": Unix time in ms }
 *
 * The monotonic clock stops during suspend, so `sleptMs` records the total suspended time at the moment of writing. `lastMs`
 * is the cluster time at that moment, which still tells after a reboot how long the node was down. The file is only a hint. It is not synced, and I/O errors are ignored.
 */

import { renameSync, writeFileSync } from 'node:fs'
import { uptime } from 'node:os'
import { join } from 'node:path'
import { tryReadText } from '../base/lib/read-text.ts'
import { tryJson } from '../base/lib/try-json.ts'
import type { ClockMemory } from '../cluster/node/control/ports.ts'

const fileName = 'clock'
const bootIdPath = '/proc/sys/kernel/random/boot_id'
/** Smaller differences are noise, because some systems report uptime in whole seconds. */
const noiseMs = 2_000
const writePauseMs = 10_000
const refreshMs = 3_600_000

interface Saved {
  readonly boot: string
  readonly originMs: number
  readonly sleptMs: number
  /** Absent in the files of earlier releases. */
  readonly lastMs: number | undefined
}

export interface MachineClock {
  /** The boot id, or null if the system has none. */
  readonly boot: string | null
  /** The time since boot. `awakeMs` excludes suspend, and `upMs` includes it. */
  readonly awakeMs: () => number
  readonly upMs: () => number
}

export const machineClock = (): MachineClock => ({
  boot: tryReadText(bootIdPath)?.trim() ?? null,
  awakeMs: () => Number(process.hrtime.bigint()) / 1e6,
  upMs: () => uptime() * 1_000,
})

export class ClockFile implements ClockMemory {
  readonly lastMs: number | undefined
  private readonly path: string
  private readonly machine: MachineClock
  private saved: Saved | null
  private written: Saved | null
  private writtenAtMs = Number.NEGATIVE_INFINITY

  constructor(directory: string, machine: MachineClock = machineClock()) {
    this.path = join(directory, fileName)
    this.machine = machine
    const found = parse(tryReadText(this.path))
    this.saved = found !== null && found.boot === machine.boot ? found : null
    this.written = this.saved
    this.lastMs = found?.lastMs
  }

  load(): number | null {
    if (this.saved === null) return null
    // The difference is negative if a container with its own uptime has restarted.
    const sleptMs = this.sleptMs - this.saved.sleptMs
    return this.machine.awakeMs() + this.saved.originMs + (sleptMs > noiseMs ? sleptMs : 0)
  }

  keep(clusterMs: number): void {
    const awakeMs = this.machine.awakeMs()
    this.saved = {
      boot: this.machine.boot ?? '',
      originMs: clusterMs - awakeMs,
      sleptMs: this.sleptMs,
      lastMs: clusterMs,
    }
    if (this.machine.boot === null || awakeMs < this.writtenAtMs + writePauseMs) return
    const { written, saved } = this
    const isNear = (a: number, b: number) => Math.abs(a - b) < noiseMs
    if (
      written !== null &&
      clusterMs < (written.lastMs ?? 0) + refreshMs &&
      isNear(written.originMs, saved.originMs) &&
      isNear(written.sleptMs, saved.sleptMs)
    )
      return
    this.writtenAtMs = awakeMs
    try {
      writeFileSync(`${this.path}.tmp`, JSON.stringify(saved))
      renameSync(`${this.path}.tmp`, this.path)
      this.written = saved
    } catch {
      // The disk is probably full. A later call retries.
    }
  }

  private get sleptMs(): number {
    return this.machine.upMs() - this.machine.awakeMs()
  }
}

function parse(text: string | null): Saved | null {
  const { boot, originMs, sleptMs, lastMs } = (tryJson(text ?? '') ?? {}) as Partial<Saved>
  const isWhole = typeof boot === 'string' && Number.isFinite(originMs) && Number.isFinite(sleptMs)
  return isWhole
    ? { boot, originMs: originMs!, sleptMs: sleptMs!, lastMs: Number.isFinite(lastMs) ? lastMs : undefined }
    : null
}
