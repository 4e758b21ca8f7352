import { createRequire } from 'node:module'

/** The esbuild that tsx depends on, so that there is no second version to maintain. */
export const esbuild = createRequire(createRequire(import.meta.url).resolve('tsx'))('esbuild')
