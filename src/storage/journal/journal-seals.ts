/**
 * Decides when the journal pads a frame and when it writes a seal.
 *
 * Recovery knows that a frame was synced only from the header of a later one. Disks lose whole pages, so that header
 * must be in a later page than the frame's last byte. Until then the frame is *exposed*: its loss looks like a torn
 * write. A busy journal soon reaches the next page. Otherwise, a frame is padded to the end of its page, and an empty
 * frame, the seal, starts the next one:
 *
 *     | seal, batch, padding | seal, batch, batch, empty frame, padding | seal
 *
 * The empty frame and the seal take one write each. In a single write, a power loss could keep only the seal, and
 * recovery would report corruption.
 */
import { pageBytes } from './frame.ts'

/** How long a durable frame stays exposed before the journal seals it. */
export const sealAfterMs = 50
/** A page that takes this long to fill is padded by the next batch, which saves the sync of an empty frame. */
const padAfterMs = sealAfterMs / 2
const never = Number.POSITIVE_INFINITY

const fillsPage = (position: number, bytes: number) => (position % pageBytes) + bytes >= pageBytes

export class SealSchedule {
  private pageStartedAtMs: number
  /** When the oldest exposed frame became durable. */
  private exposedAtMs = never
  /** The same among the frames that reach into the last page. */
  private lastPageExposedAtMs = never

  constructor(nowMs: number) {
    this.pageStartedAtMs = nowMs
  }

  isPaddingDue(nowMs: number): boolean {
    return nowMs - this.pageStartedAtMs >= padAfterMs
  }

  issued(position: number, bytes: number, nowMs: number): void {
    if (fillsPage(position, bytes)) this.pageStartedAtMs = nowMs
  }

  committed(position: number, bytes: number, isSeal: boolean, nowMs: number): void {
    const earlierAtMs = position % pageBytes === 0 ? never : this.lastPageExposedAtMs
    this.exposedAtMs = isSeal ? never : Math.min(earlierAtMs, nowMs)
    this.lastPageExposedAtMs = fillsPage(position, bytes) ? nowMs : this.exposedAtMs
  }

  /** The time until a journal with exposed frames must be sealed. */
  delayMs(nowMs: number): number {
    return Math.max(0, Math.ceil(this.exposedAtMs + sealAfterMs - nowMs))
  }
}
