/** What the editors of a key share: writes that are rejected if the key has changed, and the notice of that conflict. */
import { useState } from 'preact/hooks'
import type { JsonBytes } from '../../../base/api/json/bytes.ts'
import { Button, useAction } from '../action.tsx'
import { isConflict, post, type Reply } from '../api.ts'
import { Bytes, ErrorMessage, Facts, useLoaded } from '../parts.tsx'
import { hasUnsaved } from '../unsaved.ts'
import { TableView } from './collection.tsx'
import { factsOf, loadKey } from './key-content.ts'

export interface OpenKey {
  readonly name: JsonBytes
  /** What the view shows is at least as new as this revision. */
  readonly revision: number
  readonly hasExpiry: boolean
  /** Resolves when the view shows the new state. */
  readonly reload: () => Promise<void>
}

export type Commands = readonly (readonly JsonBytes[])[]

export interface Edit {
  readonly commands: () => Commands | Promise<Commands>
  /** The revision that the user's change is based on. 0 stands for a missing key, and null for any that exists. */
  readonly revision: number | null
  /** Labels the button that repeats the edit on any revision. Without it, a key that changes all the time could not be edited. */
  readonly force: string | null
  /** Whether the edit makes sense for a key that no longer exists. */
  readonly mayCreate: boolean
  readonly onDone: (reply: Reply) => void
}

/**
 * Returns the function that applies an edit, and the notice of its failure. `onReload` discards the user's draft.
 * The notice can repeat the edit that failed, so call `clearProblem` when the draft changes.
 */
export function useEdit(open: OpenKey, onReload: () => void = () => {}) {
  const [last, setLast] = useState<Edit | null>(null)
  const { start, isBusy, problem, clearProblem } = useAction(async (edit: Edit) => {
    setLast(edit)
    const reply = await post<Reply & { readonly isGuarded: boolean }>('/page/edit', {
      key: open.name,
      revision: edit.revision,
      commands: await edit.commands(),
    })
    // After a write to the key, the next edit needs the new revision. Any other command was not checked, so a reload would
    // base a draft on changes that were never reported as a conflict.
    if (reply.isGuarded || !hasUnsaved()) await open.reload()
    edit.onDone(reply)
  })
  const reload = () =>
    void open.reload().then(() => {
      clearProblem()
      onReload()
    })
  const hasConflict = problem !== null && isConflict(problem)
  const notice =
    problem === null ? null : hasConflict ? (
      !isBusy && <Conflict open={open} edit={last!} onReload={reload} onRepeat={start} />
    ) : (
      <ErrorMessage problem={problem} />
    )
  return { apply: start, isBusy, hasConflict, notice, reload, clearProblem }
}

/** Shows the key as it is now. The view keeps its revision, so other edits are rejected too until the user reloads. */
function Conflict(props: {
  readonly open: OpenKey
  readonly edit: Edit
  readonly onReload: () => void
  readonly onRepeat: (edit: Edit) => void
}) {
  const { open, edit, onReload, onRepeat } = props
  const { value: current, problem } = useLoaded('', signal => loadKey(open.name, false, signal))
  if (current === null && problem === null) return <p class="waiting">Loading…</p>
  const isGone = current?.type === 'none'
  const create = open.hasExpiry ? 'Create it again without its expiry' : 'Create it again'
  const force = isGone ? (edit.mayCreate ? create : null) : edit.force
  return (
    <div class="error-message conflict" role="alert">
      {/* A revision does not say who changed the key: another client, the user's own command, or the expiry of a field. */}
      <p>
        This key {isGone ? 'has expired or has been deleted' : 'has changed'}, so nothing was written.{' '}
        {problem?.message}
      </p>
      {current !== null && !isGone && (
        <section aria-label="Current state">
          <Facts facts={factsOf(current)} />
          {current.value !== null && (
            <pre class="user-text">
              <Bytes bytes={current.value} />
            </pre>
          )}
          {current.tables.map(table => (
            <TableView key={table.title} table={table} />
          ))}
        </section>
      )}
      <p class="actions">
        <Button onClick={onReload}>Reload</Button>
        {force !== null && (
          <Button onClick={() => onRepeat({ ...edit, revision: isGone ? 0 : null })}>{force}</Button>
        )}
      </p>
    </div>
  )
}

export const isSame = (a: unknown, b: unknown) => JSON.stringify(a) === JSON.stringify(b)
