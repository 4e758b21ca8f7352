import { render } from 'preact'
import { App } from './app.tsx'
import { followCluster } from './live.ts'
import { applyTheme } from './theme.ts'

applyTheme()
render(<App />, document.getElementById('page')!)
void followCluster()
