return "0.8.0"
