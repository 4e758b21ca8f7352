/** `npm run sim`: main.ts, compiled into one file. A campaign is faster so, and does not see edits that are made meanwhile. */
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { tsImport } from 'tsx/esm/api'

const { compile } = await tsImport('./compile.ts', import.meta.url)
// Jobs are started by this name.
process.argv[1] = await compile(join(import.meta.dirname, 'main.ts'), 'simulator')
await import(pathToFileURL(process.argv[1]).href)
