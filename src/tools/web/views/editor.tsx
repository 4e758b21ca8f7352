/** What the editors of a key share: writes that are rejected if the key has changed, and the notice of that conflict. */
import { useRef, useState } from 'preact/hooks'
import type { JsonBytes } from '../../../base/api/json/bytes.ts'
import { Button, useAction } from '../action.tsx'
import { isConflict, isUnconfirmed, post, type Reply } from '../api.ts'
import { Bytes, ErrorMessage, Facts, useLoaded } from '../parts.tsx'
import { textOf } from '../text.ts'
import { hasUnsaved, mayDiscard } from '../unsaved.ts'
import { TableView } from './collection.tsx'
import { factsOf, loadKey } from './key-content.ts'

export interface OpenKey {
  readonly name: JsonBytes
  /** What the view shows is at least as new as this revision. */
  readonly revision: number
  readonly hasExpiry: boolean
  /** The loaded value must not be shown, because it has expired or a reload has failed. Drafts stay. */
  readonly isOutdated: boolean
  /** Resolves when the view shows the new state, or the error. */
  readonly reload: (isAfterWrite?: boolean) => Promise<void>
}

export type Commands = readonly (readonly JsonBytes[])[]

export interface Edit {
  readonly commands: () => Commands | Promise<Commands>
  /** The revision that the user's change is based on. 0 stands for a missing key. */
  readonly revision: number
  /** Labels the button that repeats the edit on the revision that a conflict shows. */
  readonly force: string | null
  /** Whether the edit makes sense for a key that no longer exists. */
  readonly mayCreate: boolean
  readonly onDone: (reply: Reply) => void
}

const canceled = 'Canceled. If the command had already finished, its change stays.'

/**
 * Returns the function that applies an edit, and the notice of its failure. `onReload` discards the editor's draft, if `hasDraft`.
 * The notice can repeat the edit that failed, so call `clearProblem` when the draft changes.
 */
export function useEdit(open: OpenKey, onReload: () => void = () => {}, hasDraft = false) {
  const [last, setLast] = useState<Edit | null>(null)
  const running = useRef<AbortController | null>(null)
  const cancel = () => running.current?.abort(new Error(canceled))
  const { start, isBusy, problem, clearProblem } = useAction(async (edit: Edit) => {
    setLast(edit)
    running.current = new AbortController()
    const reply = await send(open.name, edit, running.current.signal)
    if (reply === null) return
    // After a write to the key, the next edit needs the new revision. Any other command was not checked for a conflict, so reloading after
    // it would base a draft on changes that were never reported as a conflict.
    if (reply.isGuarded || !hasUnsaved()) await open.reload(reply.isGuarded)
    edit.onDone(reply)
  })
  /** If the key is gone, the reload closes all its editors. */
  const reload = async (isGone = false) => {
    if ((hasDraft || isGone) && !mayDiscard()) return
    await open.reload()
    clearProblem()
    onReload()
  }
  const hasConflict = problem !== null && isConflict(problem)
  const notice =
    problem === null ? null : hasConflict ? (
      !isBusy && <Conflict open={open} edit={last!} onReload={reload} onRepeat={start} />
    ) : (
      <ErrorMessage problem={problem} />
    )
  return { apply: start, cancel, isBusy, hasConflict, notice, reload, clearProblem }
}

/** Returns null if the commands delete data in bulk, and the user declines that. */
async function send(key: JsonBytes, edit: Edit, signal: AbortSignal) {
  const commands = await edit.commands()
  const attempt = (isConfirmed: boolean) =>
    post<Reply & { readonly isGuarded: boolean }>(
      '/page/edit',
      { key, revision: edit.revision, commands, isConfirmed },
      signal,
      false,
    )
  try {
    return await attempt(false)
  } catch (error) {
    if (!isUnconfirmed(error)) throw error
    const name = textOf(commands[0]![0]!).toUpperCase()
    const question = `${name} is not limited to this key. It deletes data in bulk, and cannot be undone. Run it?`
    return confirm(question) ? await attempt(true) : null
  }
}

/**
 * Shows the key as it is now, and offers to repeat the edit on exactly that state. The view keeps its revision, so other edits
 * are rejected too until the user reloads.
 */
function Conflict(props: {
  readonly open: OpenKey
  readonly edit: Edit
  readonly onReload: (isGone: boolean) => void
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
        <Button onClick={() => onReload(isGone)}>Reload</Button>
        {force !== null && current !== null && (
          <Button onClick={() => onRepeat({ ...edit, revision: isGone ? 0 : current.revision })}>
            {force}
          </Button>
        )}
      </p>
    </div>
  )
}

export const isSame = (a: unknown, b: unknown) => JSON.stringify(a) === JSON.stringify(b)
