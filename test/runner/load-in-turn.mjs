/** Loads the modules of a batch with several files. */
import { it } from 'node:test'

/** No test runs before this has resolved, because a test may change a limit that a later file reads as it loads. */
export let loaded = null

/** With static imports, a file that awaits at its top level would register its tests behind the markers of later files. */
export async function loadInTurn(markers, loaders) {
  let release
  loaded = new Promise(resolve => {
    release = resolve
  })
  for (const [index, load] of loaders.entries()) {
    await import(markers[index])
    await load().catch(error => void it('loads', () => Promise.reject(error)))
  }
  release()
}
