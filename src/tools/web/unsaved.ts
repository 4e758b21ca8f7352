/** Tracks the drafts that the user has not saved, so that leaving a view does not discard one without asking. */
import { useLayoutEffect } from 'preact/hooks'

const drafts = new Set<object>()

export function useUnsaved(isUnsaved: boolean): void {
  useLayoutEffect(() => {
    if (!isUnsaved) return
    const draft = {}
    // The browser asks before it reloads or closes the page.
    const ask = (event: Event) => drafts.has(draft) && event.preventDefault()
    drafts.add(draft)
    addEventListener('beforeunload', ask)
    return () => {
      drafts.delete(draft)
      removeEventListener('beforeunload', ask)
    }
  }, [isUnsaved])
}

export const hasUnsaved = () => drafts.size > 0

export const mayDiscard = () => !hasUnsaved() || confirm('Discard your unsaved changes?')

/** Opens another view once the view at the URL fragment `from` has done its work, unless the user has left it meanwhile. */
export function leave(from: string, to: string): void {
  if (location.hash !== from) return
  drafts.clear()
  location.hash = to
}
