/** The light or dark theme. It follows the system setting unless the user has selected one. */
import { useEffect, useState } from 'preact/hooks'
import { nodeColor } from './colors.ts'
import type { Theme } from './ring/slots.ts'

export type Choice = 'auto' | 'light' | 'dark'

const storageKey = 'roundhouse-theme'
const query = matchMedia('(prefers-color-scheme: dark)')
const reducedMotion = matchMedia('(prefers-reduced-motion: reduce)')

export function chosenTheme(): Choice {
  try {
    const stored = localStorage.getItem(storageKey)
    if (stored === 'light' || stored === 'dark') return stored
  } catch {
    // Storage may be disabled; the system setting then applies.
  }
  return 'auto'
}

export function chooseTheme(choice: Choice): void {
  try {
    localStorage.setItem(storageKey, choice)
  } catch {}
  applyTheme()
}

export function applyTheme(): void {
  const choice = chosenTheme()
  const isDark = choice === 'auto' ? query.matches : choice === 'dark'
  document.documentElement.dataset.theme = isDark ? 'dark' : 'light'
  dispatchEvent(new Event('theme'))
}

query.addEventListener('change', applyTheme)

export function prefersReducedMotion(): boolean {
  return reducedMotion.matches
}

/** The style sheet's colors, for drawing on a canvas. */
export function useTheme(): Theme {
  const [theme, setTheme] = useState(readTheme)
  useEffect(() => {
    const listener = () => setTheme(readTheme())
    addEventListener('theme', listener)
    return () => removeEventListener('theme', listener)
  }, [])
  return theme
}

function readTheme(): Theme {
  const style = getComputedStyle(document.documentElement)
  const isDark = document.documentElement.dataset.theme === 'dark'
  const read = (name: string) => style.getPropertyValue(`--${name}`).trim()
  return {
    background: read('background'),
    ink: read('ink'),
    muted: read('muted'),
    line: read('line'),
    bad: read('bad'),
    isDark,
    nodeColor: index => nodeColor(index, isDark),
  }
}
