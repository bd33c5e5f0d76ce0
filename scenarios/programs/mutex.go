kvserver --test --check '[ "$(kvctl get count)" = 2 ]' -- ./mutex a b
