# The message log, in a PostgreSQL that runs already.
extraEnv:
  - name: POSTRIDER__MESSAGE_LOG__URL
    valueFrom: { secretKeyRef: { name: postrider-database, key: uri } }
