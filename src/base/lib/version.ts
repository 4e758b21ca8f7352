/** Repeats the version of package.json, because a bundled client has no such file, and an upgrade may replace it. */
export const programVersion = '0.15.0'
