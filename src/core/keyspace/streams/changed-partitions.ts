const rowsMax = 1_000

/**
 * The partition rows that a replica has written since its waiting readers were last woken. This is not replicated state,
 * and no command's result depends on it. If nothing takes the rows, it soon stops listing them.
 */
export class ChangedPartitions {
  private rows: string[] | null = null

  note(row: string): void {
    if ((this.rows?.push(row) ?? 0) > rowsMax) this.rows = null
  }

  noteAll(): void {
    this.rows = null
  }

  /** Returns the keys of the rows, or null if any may have changed, and starts a new list. */
  take(): readonly string[] | null {
    const { rows } = this
    this.rows = []
    return rows
  }
}
